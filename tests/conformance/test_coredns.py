"""Cluster DNS against the real CoreDNS with kubeadm's Corefile: one API server, generated objects, the same questions.

conda-forge has CoreDNS 1.8.4. Where later releases answer otherwise, Sextant follows them; ``is_outdated`` lists those
questions, and tests/unit/node/test_node_dns.py has their values.
"""

import asyncio
import contextlib
import random
from ipaddress import ip_address

import dns.flags
import dns.rcode
import dns.rdatatype
import pytest

from sextant._shared.kube.client.resources import ENDPOINTSLICES, NAMESPACES, PODS, SERVICEACCOUNTS, SERVICES
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.cluster_dns import ask, cluster_dns, customize, outside_resolver, short
from tests.support.effort import scaled
from tests.support.peers import needs_peer, peer
from tests.support.waits import becomes

pytestmark = [needs_peer("coredns"), pytest.mark.slow]

# kubeadm's, without what opens further ports. A cache would count TTLs down, so ``summary`` applies its limit instead.
COREFILE = """
.:PORT {
    bind 127.0.0.1
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        kubeconfig KUBECONFIG
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }
    OVERRIDE
    forward . UPSTREAM {
        max_concurrent 1000
    }
    loadbalance
}
"""
OUTSIDE = (
    "shop.example. CNAME cdn.example.",
    "cdn.example. A 192.0.2.1",
    "cdn.example. AAAA 2001:db8::1",
    "cdn.example. MX 10 mail.example.",
    "9.9.88.10.in-addr.arpa. PTR printer.example.",
)
TYPES = ("A", "AAAA", "SRV", "CNAME", "PTR", "TXT", "MX", "NS", "SOA", "ANY", "HTTPS")
SPACES = ("red", "blue")
PORTS = [("http", "TCP", 80), ("dns", "UDP", 53), ("dns-tcp", "TCP", 53), ("peer", "SCTP", 7000)]
ALIASES = ("shop.example", "cdn.example.", "none.example", "192.0.2.7", "none.red.svc.cluster.local")


def ports_of(rng, *, may_lack):
    chosen = rng.sample(PORTS, rng.randint(0 if may_lack else 1, 3))
    is_named = len(chosen) > 1 or rng.random() < 0.7
    return [{"name": name * is_named, "protocol": protocol, "port": port} for name, protocol, port in chosen]


def slice_of(rng, service, number, size):
    pattern = rng.choice(["10.88.0.{}", "10.88.0.{}", "10.88.1.{}", "fd00::a:{}"])
    endpoints = [
        {"addresses": [pattern.format(host)], "conditions": rng.choice([{}, {"ready": True}, {"ready": False}])}
        | rng.choice([{}, {"hostname": f"host-{rng.randrange(size + 1)}"}])
        for host in rng.sample(range(1, 12 + size), size)
    ]
    return {
        "metadata": {"name": f"{service}-{number}", "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv6" if ":" in pattern else "IPv4",
        "endpoints": endpoints,
        "ports": ports_of(rng, may_lack=True),
    }


async def create_services(client, rng):
    """Create Services without selectors, and slices for them."""
    for number in range(18):
        name, namespace, kind = f"s{number}", SPACES[number % 2], number % 3
        if kind == 0:
            inside = [f"s{other}.{SPACES[other % 2]}.svc.cluster.local" for other in rng.sample(range(18), 4)]
            spec = {"type": "ExternalName", "externalName": rng.choice([*ALIASES, *inside])}
        else:
            spec = {"ports": ports_of(rng, may_lack=kind == 1)} | ({"clusterIP": "None"} if kind == 1 else {})
        await client.create(SERVICES, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
        for part in range(rng.randint(0, 2) if kind else 0):
            endpoint_slice = slice_of(rng, name, part, rng.randint(0, 4))
            endpoint_slice["metadata"]["namespace"] = namespace
            await client.create(ENDPOINTSLICES, endpoint_slice)


async def create_pods(client):
    """Create pods, ready or not, and Services that select them, and wait for the controller's slices."""
    count = 45  # more addresses than fit into 512 bytes
    for number in range(count):
        spec = {"containers": [{"name": "c", "image": "i"}], "nodeName": "n", "hostname": f"db-{number:02}"}
        metadata = {"name": f"db-{number}", "namespace": "red", "labels": {"app": "db", "few": str(number < 4)}}
        pod = await client.create(PODS, {"metadata": metadata, "spec": spec | {"subdomain": "all"}})
        ready = [{"type": "Ready", "status": str(number % 3 > 0)}]
        await client.update_status(PODS, pod | {"status": {"podIP": f"10.88.2.{100 + number}", "conditions": ready}})
    services = {
        "all": {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"app": "db"}},
        "few": {"selector": {"few": "True"}},
        "ready": {"clusterIP": "None", "selector": {"few": "True"}},
    }
    for name, spec in services.items():
        ports = [{"name": "http", "port": 80, "targetPort": 8080}]
        await client.create(SERVICES, {"metadata": {"name": name, "namespace": "red"}, "spec": spec | {"ports": ports}})

    async def is_complete():
        slices = (await client.list(ENDPOINTSLICES, "red"))["items"]
        endpoints = [endpoint for one in slices for endpoint in one.get("endpoints") or ()]
        return sum("targetRef" in endpoint for endpoint in endpoints) == count + 8

    await becomes(is_complete)


async def names_of(client, rng):
    """Return the names of the objects, and names near them."""
    names = ["", "svc.", "pod.", "dns-version.", "x.", "x.y.", "red.svc.", "empty.svc.", "none.svc.", "red.pod."]
    names += ["none.pod.", "none.red.svc.", "s1.none.svc.", "10-88-0-5.none.pod."]
    names += [f"{pod}.red.pod." for pod in ("10-88-0-5", "10-88-0-500", "fd00--5", "db-1", "a.10-88-0-5", "1-2-3")]
    addresses = {"10.88.9.9", "10.88.9.8", "fd00::9"}
    slices = [one for space in SPACES for one in (await client.list(ENDPOINTSLICES, space))["items"]]
    for service in [one for space in SPACES for one in (await client.list(SERVICES, space))["items"]]:
        name, spec = service["metadata"]["name"], service["spec"]
        prefixes = ["", "_tcp.", "_http._udp.", "http.tcp.", "a.b.c.", "none."]
        prefixes += [f"_{port}._{protocol.lower()}." for port, protocol, _ in PORTS]
        owned = [one for one in slices if one["metadata"]["labels"]["kubernetes.io/service-name"] == name]
        endpoints = [endpoint for one in owned for endpoint in one.get("endpoints") or ()]
        for endpoint in rng.sample(endpoints, min(3, len(endpoints))):
            addresses.add(address := endpoint["addresses"][0])
            prefixes += [f"{endpoint.get('hostname', 'x')}.", f"{address.replace('.', '-').replace(':', '-')}."]
        addresses |= set(spec.get("clusterIPs") or ()) - {"None"}
        prefixes = [""] if spec["type"] == "ExternalName" else dict.fromkeys(prefixes)  # 1.8.4 aliases them all
        names += [f"{prefix}{name}.{service['metadata']['namespace']}.svc." for prefix in prefixes]
    reverse = [ip_address(address).reverse_pointer for address in sorted(addresses)]
    return [f"{name}cluster.local" for name in names] + reverse + ["88.10.in-addr.arpa", "shop.example", "none.example"]


def is_outdated(name, kind):
    """Whether CoreDNS 1.8.4 is no judge of a question."""
    if kind == "TXT":  # it denies no name, and forwards no reverse name
        return name != "dns-version.cluster.local" and not name.endswith(".example")
    return kind == "NS" and name == "cluster.local"  # on loopback it does not know its own address


def summary(reply):
    """Return all that two replies must share: all but the order of records and the serial of the zone."""

    def text(rrset):
        data = rrset[0].replace(serial=0) if rrset.rdtype == dns.rdatatype.SOA else rrset[0]
        return f"{rrset.name} {min(rrset.ttl, 30)} {data}".lower()

    sections = [sorted(map(text, section)) for section in (reply.answer, reply.authority, reply.additional)]
    if reply.flags & dns.flags.TC:  # which records fit depends on their order
        sections = [len(section) for section in sections]
    is_relayed = reply.flags & dns.flags.RA  # with the upstream's own OPT record
    edns = reply.edns if is_relayed else (reply.edns, reply.payload, reply.ednsflags)
    spelling = [str(rrset.name) for rrset in (*reply.question, *reply.answer[:1])]
    return dns.rcode.to_text(reply.rcode()), dns.flags.to_text(reply.flags), spelling, edns, sections


async def differences(ours, theirs, questions):
    unequal = {}
    for name, kind, options in questions:
        replies = [summary(await ask(port, name, kind, **options)) for port in (ours, theirs)]
        if replies[0] != replies[1]:
            unequal[name, kind, str(options)] = replies
    return "\n".join(f"{key}\n  ours   {got}\n  theirs {wanted}" for key, (got, wanted) in list(unequal.items())[:15])


@contextlib.asynccontextmanager
async def both_servers(cluster, directory, monkeypatch, upstream, custom):
    """Yield the ports of cluster DNS and of CoreDNS, which gets the same ``coredns-custom`` as k3s would give it."""
    monkeypatch.setattr("sextant._systems.kubernetes.node.dns.component.upstream_resolvers", lambda _own: [upstream])
    port = free_port()
    text = COREFILE + custom.get("a.server", "").replace(":53 {", ":PORT {\nbind 127.0.0.1")
    values = {"OVERRIDE": custom.get("a.override", ""), "KUBECONFIG": cluster.kubeconfig, "UPSTREAM": upstream}
    for word, value in (values | {"PORT": port}).items():
        text = text.replace(word, str(value))
    (directory / "Corefile").write_text(text)
    process = await asyncio.create_subprocess_exec(peer("coredns"), "-conf", directory / "Corefile")

    async def has_synced():
        assert process.returncode is None
        with contextlib.suppress(OSError):
            return await short(port, "none.svc.cluster.local", tcp=True) == "NXDOMAIN"

    try:
        await becomes(has_synced)
        async with cluster_dns(cluster) as ours:
            yield ours, port
    finally:
        process.kill()
        await process.wait()


@pytest.fixture
async def cluster():
    async with Cluster(
        ClusterOptions(controllers=("endpointslice-controller",), scheduler=False, listen=True)
    ) as running:
        for name in (*SPACES, "empty"):
            await running.client().create(NAMESPACES, {"metadata": {"name": name}})
        await running.client().create(SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": "red"}})
        yield running


@pytest.mark.parametrize("seed", range(scaled(1)))
async def test_answers_equal_those_of_coredns(cluster, tmp_path, monkeypatch, seed):
    rng, client = random.Random(seed), cluster.client()
    await create_services(client, rng)
    await create_pods(client)
    transports = [{}, {"tcp": True}, {"use_edns": 0, "payload": 4096}, {"want_dnssec": True, "flags": dns.flags.CD}]
    questions = []
    for name in await names_of(client, rng):
        for kind in ("PTR" if name.endswith("arpa") else "A", "SRV", *rng.sample(TYPES, 2)):
            mixed = "".join(rng.choice([letter, letter.upper()]) for letter in name)
            if not is_outdated(name, kind):
                options = rng.choice(transports)
                questions.append((mixed if options.get("tcp") else name, kind, options))
    for options in ({}, *({"use_edns": 0, "payload": size} for size in (700, 1232, 3000, 4096)), {"tcp": True}):
        questions += [("all.red.svc.cluster.local", kind, options) for kind in ("A", "SRV")]
    questions += [("few.red.svc.cluster.local", "A", {"rdclass": "CH"})]
    questions += [("in-addr.arpa", "SOA", {}), ("cluster.local", "SOA", {}), ("dns-version.cluster.local", "TXT", {})]
    async with (
        outside_resolver(*OUTSIDE) as upstream,
        both_servers(cluster, tmp_path, monkeypatch, upstream, {}) as ports,
    ):
        assert not (unequal := await differences(*ports, questions)), unequal


OVERRIDE = r"""
rewrite name Login.Example few.red.svc.cluster.local
rewrite stop {
    name regex (.*)\.apps\.example {1}.red.svc.cluster.local
    answer name (.*)\.red\.svc\.cluster\.local {1}.apps.example
}
rewrite continue name prefix www. old.
rewrite name substring old.example shop.example answer auto
rewrite name suffix .lan .red.svc.cluster.local answer auto
hosts {
    192.0.2.10 nas.example files.example # a comment
    2001:db8::10 nas.example
    192.0.2.11 "v4.example"
    fallthrough
}
"""
SERVERS = """
corp.example:53 {
    errors
    forward . STUB {
        except secret.corp.example
    }
}
lab.corp.example:53 {
    hosts /dev/null {
        192.0.2.30 bench.lab.corp.example
        ttl 20
        no_reverse
    }
}
172.16.0.0/16:53 {
    forward . STUB {
        force_tcp
    }
}
"""


async def test_custom_configuration_works_as_in_coredns(cluster, tmp_path, monkeypatch):
    await create_pods(cluster.client())
    alias = {"type": "ExternalName", "externalName": "wiki.corp.example"}
    await cluster.client().create(SERVICES, {"metadata": {"name": "wiki", "namespace": "red"}, "spec": alias})
    names = ["login", "few.apps", "ready.apps", "none.apps", "www", "old", "nas", "files", "v4", "none", "wiki.corp"]
    names += ["none.corp", "secret.corp", "bench.lab.corp", "none.lab.corp"]
    names = [f"{name}.example" for name in names] + ["few.lan", "wiki.red.svc.cluster.local"]
    questions = [(name, kind, {"tcp": tcp}) for name in names for kind in ("A", "AAAA", "SRV") for tcp in (False, True)]
    addresses = ("192.0.2.10", "2001:db8::10", "192.0.2.30", "172.16.0.1", "172.17.0.1")
    questions += [(ip_address(address).reverse_pointer, "PTR", {}) for address in addresses]
    corporate = ("wiki.corp.example. A 192.0.2.20", "1.0.16.172.in-addr.arpa. PTR wiki.corp.example.")
    async with outside_resolver(*OUTSIDE) as upstream, outside_resolver(*corporate) as stub:
        custom = {"a.override": OVERRIDE, "a.server": SERVERS.replace("STUB", stub)}
        await customize(cluster, custom)
        async with both_servers(cluster, tmp_path, monkeypatch, upstream, custom) as ports:
            assert await short(ports[0], "wiki.corp.example") == ["192.0.2.20"]
            assert not (unequal := await differences(*ports, questions)), unequal

"""The ConfigMap coredns-custom: what it can say, what is warned about, and that it takes effect at once."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.kube.client.resources import CONFIGMAPS, EVENTS, NODES, SERVICES
from sextant._systems.kubernetes.node.dns import forward
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.custom import CustomConfig
from sextant._systems.kubernetes.node.dns.forward import host_socket
from sextant._systems.kubernetes.node.dns.resolver import Resolver
from sextant._systems.kubernetes.node.dns.server import DNSServer
from sextant._systems.kubernetes.node.dns.zone import build_zone
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.cluster_dns import ask, cluster_dns, customize, outside_resolver, short
from tests.support.waits import becomes

WEB = {
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"clusterIP": "10.96.0.20", "ports": [{"port": 80}]},
}
WEB_NAME = "web.default.svc.cluster.local"


async def resolve(data, name, kind=dns.A, sockets=host_socket):
    """Return the answer of a server that has this ConfigMap, one Service and no resolvers of the host."""
    resolver = Resolver(lambda: build_zone("cluster.local", 1, [WEB], []), list, ["10.96.0.10"], sockets)
    resolver.configure(CustomConfig("cluster.local", data))
    wire = dns.build_query(name, kind)
    reply = resolver.reply(wire, dns.parse_query(wire), over_tcp=False)
    return dns.parse_reply(reply if isinstance(reply, bytes) else await reply())


@pytest.mark.slow
async def test_changes_take_effect_and_events_name_what_is_left_out(monkeypatch):
    async with (
        Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster,
        outside_resolver("wiki.corp.example. A 192.0.2.1") as public,
        outside_resolver("wiki.corp.example. A 192.0.2.2") as corporate,
    ):
        monkeypatch.setattr("sextant._systems.kubernetes.node.dns.component.upstream_resolvers", lambda _own: [public])
        client = cluster.client()
        await client.create(SERVICES, WEB)
        async with cluster_dns(cluster) as port:
            assert str((await ask(port, "wiki.corp.example")).answer[0]) == "wiki.corp.example. 30 IN A 192.0.2.1"
            data = {
                "corp.server": f"corp.example:53 {{\n  log\n  forward . {corporate}\n}}",
                "names.override": f"rewrite name shop.example {WEB_NAME}\nhosts {{\n192.0.2.3 nas\nfallthrough\n}}",
            }
            await customize(cluster, data)
            await becomes(lambda: short(port, "wiki.corp.example"), ["192.0.2.2"])
            assert str((await ask(port, "Shop.Example")).answer[0]) == "Shop.Example. 30 IN A 10.96.0.20"
            assert await short(port, "nas") == ["192.0.2.3"]

            async def events():
                items = (await client.list(EVENTS, "kube-system"))["items"]
                return {event["reason"]: event["note"][:39] for event in items if event["type"] == "Warning"}

            await becomes(events, {"DNSConfigIgnored": "corp.server, line 2: log: ignored: not "})
            await client.delete(CONFIGMAPS, "coredns-custom", "kube-system")
            await becomes(lambda: short(port, "wiki.corp.example"), ["192.0.2.1"])


@pytest.mark.parametrize(
    ("key", "text", "warning"),
    [
        ("a.conf", "", "a.conf is ignored: a key must end in .server or .override"),
        ("a.server", "a.example {\nerrors", "a.server is ignored: line 1: the '{' is not closed"),
        ("a.server", "a.example {\n}\n}", "line 3: unexpected '}'"),
        ("a.override", 'rewrite name "a b', "line 1: the quote is not closed"),
        ("a.server", "forward . 192.0.2.1", "expected zones and a block"),
        ("a.server", ".:53 {\nerrors\n}", "the zone . is served already; add directives"),
        ("a.server", "cluster.local {\nerrors\n}", "the zone cluster.local is served already"),
        ("a.server", "local {\nerrors\n}", "the names under cluster.local stay with the cluster"),
        ("a.server", "a.example:8053 {\nerrors\n}", "only port 53 is served"),
        ("a.server", "tls://a.example {\nerrors\n}", "only plain DNS is served"),
        ("a.server", "(snippet) {\nerrors\n}", "'(snippet)' is not a zone"),
        ("a.server", "a.example {\nkubernetes\n}", "line 2: kubernetes: ignored: its zones must be cluster.local"),
        ("a.override", "\ntemplate IN A {\nrcode NXDOMAIN\n}", "a.override, line 2: template: ignored: not supported"),
        ("a.override", "forward . tls://192.0.2.1", "tls://192.0.2.1 is not supported"),
        ("a.override", "forward . dns.example", "'dns.example' is neither an IP address"),
        ("a.override", "forward . 192.0.2.1:70000", "is neither an IP address"),
        ("a.override", "forward a 192.0.2.1 {\nmax_fails 1\n}", "line 2: max_fails: ignored"),
        ("a.override", "rewrite ttl a.example 5", "only 'rewrite name' is supported"),
        ("a.override", "rewrite name regex (a b", "(a"),
        ("a.override", "rewrite name regex (a) {2}", "has no group 2"),
        ("a.override", "rewrite name suffix a b answer", "expected 'answer auto'"),
        ("a.override", "hosts {\n192.0.2.1 nas\n}", "'fallthrough' is assumed"),
        ("a.override", "hosts {\n192.0.2.300 nas\nfallthrough\n}", "line 2: 192.0.2.300: ignored"),
        ("a.override", "hosts /etc/coredns/NodeHosts {\nfallthrough\n}", "the file /etc/coredns/NodeHosts is ignored"),
        ("a.override", "hosts {\n192.0.2.1 *.cluster.local\n}", "'fallthrough' is assumed"),
        ("a.override", "loadbalance {\nprefer 192.0.2.0/24\n}", "line 2: prefer: ignored"),
        ("a.override", "cache soon", "'soon' is not a number of seconds"),
    ],
)
async def test_a_bad_entry_is_named_and_the_rest_works(key, text, warning):
    data = {key: text, "z.override": f"rewrite name shop.example {WEB_NAME}"}
    (given_warning,) = CustomConfig("cluster.local", data).warnings
    assert warning in given_warning
    for name in (WEB_NAME, "shop.example"):
        assert (await resolve(data, name)).records == [dns.address_record(name, "10.96.0.20")]


@pytest.mark.parametrize("rest", ["forward . 10.96.0.10", "forward . 127.0.0.1", "kubernetes cluster.local"])
async def test_a_server_block_rewrites_into_the_cluster(rest):
    rule = r"rewrite stop {name regex (.*)\.apps {1}.default.svc.cluster.local answer auto }".replace("{n", "{\nn")
    data = {"a.server": f"\ufeffApps.Example., \r\n dns://other.example:53 {{\r\n{rule}\r\n{rest} # here\r\n}}\r\n"}
    assert not CustomConfig("cluster.local", data).warnings
    assert (await resolve(data, "web.apps.example")).records == [dns.address_record("web.apps.example", "10.96.0.20")]


async def test_a_loop_fails_only_its_own_names():
    data = {"a.override": "forward . 10.96.0.10"}
    assert [(await resolve(data, name)).rcode for name in ("a.example", WEB_NAME)] == [dns.SERVFAIL, dns.NOERROR]


async def test_a_rewrite_to_an_impossible_name_fails_that_query():
    data = {"a.override": "rewrite name regex (.*) {1}{1}"}
    assert (await resolve(data, ".".join(["a" * 60] * 3))).rcode == dns.SERVFAIL


async def test_hosts_come_from_another_key():
    data = {
        "a.server": "lan {\nhosts /etc/coredns/custom/lan.hosts\n}",
        "lan.hosts": "# ours\r\n192.0.2.1\tNAS.lan\r\n",
    }
    assert not CustomConfig("cluster.local", data).warnings
    assert (await resolve(data, "nas.lan")).records == [dns.address_record("nas.lan", "192.0.2.1", 3600)]


async def test_a_wildcard_host_stands_for_one_label():
    data = {"a.server": "apps.example {\nhosts {\n192.0.2.1 *.apps.example\n192.0.2.2 own.apps.example\n}\n}"}
    for name, address in (("any.apps.example", "192.0.2.1"), ("own.apps.example", "192.0.2.2")):
        assert (await resolve(data, name)).records == [dns.address_record(name, address, 3600)]
    for name in ("apps.example", "a.b.apps.example"):
        assert (await resolve(data, name)).rcode == dns.SERVFAIL


async def test_a_lost_datagram_is_sent_again(monkeypatch):
    exchange, attempts = forward._exchange_udp, []

    async def lose_the_first(sock, *rest):
        attempts.append(sock)
        if len(attempts) > 1:
            return await exchange(sock, *rest)
        sock.close()
        raise TimeoutError

    monkeypatch.setattr(forward, "_exchange_udp", lose_the_first)
    async with outside_resolver("a.example. A 192.0.2.1") as server:
        assert (await resolve({"a.override": f"forward . {server}"}, "a.example")).rcode == dns.NOERROR


def test_a_forward_past_the_limit_is_refused_at_once(monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.node.dns.server.MAX_FORWARDS", 0)
    replies, server = [], DNSServer("127.0.0.1", 0, lambda: build_zone("cluster.local", 1, [], []))
    server.received(dns.build_query("a.example", dns.A), replies.append)
    assert [dns.parse_reply(reply).rcode for reply in replies] == [dns.REFUSED]


async def test_a_server_that_is_down_is_passed_over():
    async with outside_resolver("a.example. A 192.0.2.1") as server:
        data = {"a.server": f"example {{\nforward . 127.0.0.1:{free_port()} {server}\ncache 60\n}}"}
        assert (await resolve(data, "a.example")).records == [dns.address_record("a.example", "192.0.2.1", 60)]


async def test_a_silent_server_is_not_waited_for_until_it_is_back(monkeypatch):
    async def first_asked():
        """Return who gets a query first."""
        asked.clear()
        await forwarder.look_up("a.example", dns.A)
        return asked[0]

    async def exchange(sock, data, query):
        address = "{}:{}".format(*sock.getpeername())
        if query.name:
            asked.append(address)
        if address == first and query.name in unanswered:
            sock.close()
            raise TimeoutError
        return await real_exchange(sock, data, query)

    asked = []
    real_exchange = forward._exchange_udp
    monkeypatch.setattr(forward, "_exchange_udp", exchange)
    tasks = TaskSet(pytest.fail)
    async with outside_resolver() as first, outside_resolver() as second:
        forwarder = forward.Forwarder(lambda: [first, second], tasks=tasks)
        unanswered = {"a.example"}
        await first_asked()
        await becomes(lambda: not tasks)
        assert await first_asked() == first, "it has passed its health check"
        unanswered.add("")
        await becomes(first_asked, second)
        unanswered.clear()
        await becomes(first_asked, first)
        await tasks.cancel()


@pytest.mark.slow
async def test_nodes_have_names_and_kubeadms_corefile_is_read(monkeypatch):
    async with (
        Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster,
        outside_resolver("known.example. A 192.0.2.1") as public,
        outside_resolver("wiki.corp.example. A 192.0.2.2") as corporate,
    ):
        monkeypatch.setattr("sextant._systems.kubernetes.node.dns.component.upstream_resolvers", lambda _own: [public])
        client = cluster.client()
        await client.create(SERVICES, WEB)
        async with cluster_dns(cluster) as port:
            status = {"addresses": [{"type": "InternalIP", "address": "10.88.0.1"}]}
            for name in ("known.example", "unknown.example", "worker"):
                await client.create(NODES, {"metadata": {"name": name}, "status": status})
            await becomes(lambda: short(port, "Worker"), ["10.88.0.1"])
            assert await short(port, "worker", "AAAA") == "NOERROR"
            assert await short(port, "unknown.example") == ["10.88.0.1"]
            assert await short(port, "known.example") == ["192.0.2.1"]

            corefile = f"""
                .:53 {{
                    rewrite name shop.example {WEB_NAME}
                    kubernetes cluster.local in-addr.arpa ip6.arpa {{
                        pods insecure
                    }}
                    prometheus :9153
                    forward . /etc/resolv.conf
                }}
                corp.example:53 {{
                    forward . {corporate}
                }}"""
            await client.create(
                CONFIGMAPS, {"metadata": {"name": "coredns"}, "data": {"Corefile": corefile}}, "kube-system"
            )
            await becomes(lambda: short(port, "shop.example"), ["10.96.0.20"])
            assert await short(port, "wiki.corp.example") == ["192.0.2.2"]
            assert await short(port, "known.example") == ["192.0.2.1"]
    (warning,) = CustomConfig("cluster.local", main_file=corefile).main_file_warnings
    assert warning.startswith("Corefile, line 7: prometheus: ignored")


async def test_a_stub_server_is_asked_from_the_pods_network():
    def in_pod_network(kind):
        kinds.append(kind)
        raise OSError("no such network")

    kinds = []
    answer = await resolve({"a.override": "forward consul 10.96.0.99"}, "a.consul", sockets=in_pod_network)
    assert (answer.rcode, len(kinds)) == (dns.SERVFAIL, 2)


def test_a_network_stands_for_its_reverse_zones():
    config = CustomConfig("cluster.local", {"a.server": "172.16.0.0/15 fd00::/8 {\nerrors\n}"})
    assert config.block_for("1.0.17.172.in-addr.arpa").zones == [
        "16.172.in-addr.arpa",
        "17.172.in-addr.arpa",
        "d.f.ip6.arpa",
    ]


WORDS = st.sampled_from(
    [
        *[
            "forward",
            "rewrite",
            "hosts",
            "cache",
            "kubernetes",
            "name",
            "regex",
            "suffix",
            "answer",
            "auto",
            "value",
            "stop",
            "ttl",
            "except",
            "policy",
        ],
        *("{", "}", "\n", "\n", '"', '""', "#", ",", ".", "..", "a.b:53", "::/0", "::1%x/128", "1.2.3.4", "[::1]:²"),
        *("(", "{1}", "{9999}", "é", "²", "9" * 5000, "a:" + "9" * 5000, "local", "/", "fallthrough", "a.server"),
    ]
)


@pytest.mark.slow
@settings(max_examples=300)
@given(st.lists(WORDS, max_size=12), st.sampled_from(["", "forward", "rewrite", "rewrite name", "hosts {\n", "cache"]))
def test_no_text_breaks_the_configuration(words, start):
    text = " ".join([start, *words, "\n}" * start.count("{")])
    config = CustomConfig(
        "cluster.local", {"a.override": text, "a.server": f"x {{\n{text}\n}}", "b.server": text}, f". {{\n{text}\n}}"
    )
    main = config.block_for(WEB_NAME)
    assert main.has_kubernetes
    assert all(hosts.answer(WEB_NAME, dns.A) is None for hosts in main.hosts)

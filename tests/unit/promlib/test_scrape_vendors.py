"""Consul, Docker and EC2 discovery and ``sigv4``, against local mocks and with made-up static credentials."""

import asyncio
import hashlib
import hmac
import json
import os
import re
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from types import SimpleNamespace
from urllib.parse import parse_qs

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.discovery.catalog import BUILTIN
from sextant._shared.promlib.discovery.manager import DiscoveryManager
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.config.document import parse
from sextant._systems.prometheus.config.limitations import config_refusals, config_warnings
from sextant._systems.prometheus.remote.write_client import WriteClient
from tests.support import metrics_servers
from tests.support.clusters import until as until_blocking
from tests.support.peers import find_peer, needs_peer
from tests.support.waits import becomes

KEYS = {"region": "eu-north-1", "access_key": "MADEUPKEY", "secret_key": "made-up-secret"}


@pytest.fixture(autouse=True)
def mocks_only(monkeypatch, tmp_path):
    """Take away every default of the vendors' libraries. They can connect only to the addresses in the returned set."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "BOTO", "DOCKER_", "CONSUL_")) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    for name in ("HOME", "DOCKER_CONFIG", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "absent"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    allowed, refused = set(), []
    connect, getaddrinfo = socket.socket.connect, socket.getaddrinfo

    def refuse(what):
        refused.append(what)
        raise PermissionError(f"{what} is not one of this test's mocks")

    monkeypatch.setattr(socket.socket, "connect", lambda own, to: connect(own, to) if to in allowed else refuse(to))
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *rest, **more: getaddrinfo(host, *rest, **more) if host == "127.0.0.1" else refuse(host),
    )
    monkeypatch.setattr("botocore.credentials.CredentialResolver.load_credentials", lambda _: refuse("default chain"))
    yield allowed
    assert refused == []


@pytest.fixture
async def mock(mocks_only):
    """Start a server that answers with ``answer(request)``, which is JSON unless a string or a response."""
    async with AsyncExitStack() as stack:

        async def start(answer):
            seen = []

            async def handle(received):
                fields = {name: getattr(received, name) for name in ("method", "path", "raw_query", "headers")}
                request = SimpleNamespace(body=await received.body(1 << 20), **fields)
                seen.append(request)
                if isinstance(body := answer(request), Response):
                    return body
                headers = [("x-consul-index", "1"), ("x-consul-lastcontact", "0")]
                return Response(200, headers, (body if isinstance(body, str) else json.dumps(body)).encode())

            server = HttpServer(handle, [TCPListener("127.0.0.1", 0)])
            await stack.enter_async_context(running({"mock": server}))
            mocks_only.add(tuple(server.addresses[0]))
            return SimpleNamespace(url="http://{}:{}".format(*server.addresses[0]), seen=seen)

        yield start


@pytest.fixture
async def discover():
    """Start one discovery mechanism, and return a function that lists its targets' non-empty labels."""
    async with AsyncExitStack() as stack:

        async def start(kind, **settings):
            config = parse(json.dumps({"scrape_configs": [{"job_name": "a", f"{kind}_sd_configs": [settings]}]}))
            groups = {}

            def targets():
                found = ({**group.labels, **target} for group in groups.values() for target in group.targets)
                prefix = f"__meta_{kind}_"
                return [{name.removeprefix(prefix): text for name, text in one.items() if text} for one in found]

            def take(_origin, changed):
                groups.update({group.source: group for group in changed})

            manager = DiscoveryManager("a", config.scrape_configs[0].discovery, Registry(BUILTIN), SystemClock(), take)
            manager.start()
            stack.push_async_callback(manager.stop)
            await becomes(lambda: bool(groups))
            return targets

        yield start


INSTANCE = {
    "Node": {"Node": "n1", "Address": "192.0.2.1", "Meta": {"rack-id": "7"}, "TaggedAddresses": {"lan": "192.0.2.1"}},
    "Service": {"ID": "web-1", "Tags": ["a", "b"], "Address": "2001:db8::1", "Port": 80, "Meta": {"v": "2"}},
    "Checks": [{"CheckID": "serf", "Status": "passing"}, {"CheckID": "http", "Status": "warning"}],
}
CONSUL = {
    "/v1/agent/self": {"Config": {"Datacenter": "dc1"}},
    "/v1/catalog/services": {"web": ["a", "b"], "untagged": []},
    "/v1/health/service/web": [INSTANCE],
}
CONSUL_LABELS = {
    "__address__": "[2001:db8::1]:80",
    "address": "192.0.2.1",
    "dc": "dc1",
    "health": "warning",
    "metadata_rack_id": "7",
    "node": "n1",
    "service": "web",
    "service_address": "2001:db8::1",
    "service_id": "web-1",
    "service_metadata_v": "2",
    "service_port": "80",
    "tagged_address_lan": "192.0.2.1",
    "tags": ",a,b,",
}


@pytest.mark.slow
async def test_consul_services_come_and_go(mock, discover):
    answers = dict(CONSUL)
    consul = await mock(lambda request: answers[request.path])
    settings = {"token": "made-up", "tags": ["a"], "node_meta": {"k": "v"}, "refresh_interval": "100ms"}
    targets = await discover("consul", server=consul.url.removeprefix("http://"), **settings)
    assert targets() == [CONSUL_LABELS]
    assert consul.seen[2].headers.get("x-consul-token") == "made-up"
    assert consul.seen[2].raw_query == "node-meta=k%3Av&stale=&tag=a"
    answers["/v1/catalog/services"] = {}
    await becomes(targets, [])


async def test_a_consul_service_that_fails_holds_up_no_other(mock, discover):
    answers = CONSUL | {"/v1/health/service/untagged": "no JSON"}
    consul = await mock(lambda request: answers[request.path])
    targets = await discover("consul", server=consul.url, refresh_interval="100ms")
    assert targets() == [CONSUL_LABELS]
    answers |= {"/v1/health/service/untagged": [INSTANCE], "/v1/health/service/web": "no JSON"}
    await becomes(lambda: sorted(target["service"] for target in targets()), ["untagged", "web"])
    answers["/v1/catalog/services"] = {"web": []}
    await becomes(targets, [CONSUL_LABELS])


@pytest.mark.slow
@needs_peer("prometheus")
async def test_prometheus_gives_consul_targets_the_same_labels(mock, mocks_only, tmp_path, monkeypatch):
    consul = await mock(lambda request: CONSUL[request.path])
    port = metrics_servers.free_port()
    mocks_only.add(("127.0.0.1", port))
    monkeypatch.setattr(metrics_servers, "free_port", lambda: port)
    job = {
        "job_name": "a",
        "consul_sd_configs": [{"server": consul.url, "tags": ["a"]}],
        "relabel_configs": [{"action": "drop"}],
    }

    def dropped():
        command = [find_peer("prometheus"), "--scrape.discovery-reload-interval=100ms"]
        with metrics_servers.server(command, tmp_path / "data", {"scrape_configs": [job]}) as program:
            until_blocking(lambda: program.api("targets")["data"]["droppedTargets"], 60)
            return program.api("targets")["data"]["droppedTargets"][0]["discoveredLabels"]

    labels = await asyncio.to_thread(dropped)
    own = {name.removeprefix("__meta_consul_"): text for name, text in labels.items() if "consul" in name and text}
    assert {"__address__": labels["__address__"], **own} == CONSUL_LABELS


def container(name, mode, networks, **fields):
    settings = {"HostConfig": {"NetworkMode": mode}, "NetworkSettings": {"Networks": networks}}
    return {"Id": name, "Names": [f"/{name}"], **settings, **fields}


@pytest.mark.slow
async def test_docker_containers(mock, discover):
    ports = [
        {"PrivatePort": 90, "PublicPort": 9090, "IP": "192.0.2.9", "Type": "tcp"},
        {"PrivatePort": 53, "Type": "udp"},
    ]
    networks = {"b": {"NetworkID": "n2", "IPAddress": "192.0.2.3"}, "a": {"NetworkID": "n1", "IPAddress": "192.0.2.2"}}
    answers = {
        "/version": {"ApiVersion": "1.47"},
        "/v1.47/containers/json": [
            container("web", "a", networks, Ports=ports, Image="web:1", ImageID="sha256:1", Labels={"com.x": "y"}),
            container("sidecar", "container:web", {}),
            container("agent", "host", {"host": {"NetworkID": "n3"}}),
        ],
        "/v1.47/networks": [{"Id": "n1", "Name": "a", "Scope": "local", "Internal": True, "Labels": {"k": "v"}}],
    }
    engine = await mock(lambda request: answers[request.path])
    filters = [{"name": "label", "values": ["com.x"]}]
    targets = await discover("docker", host=engine.url, filters=filters, authorization={"credentials": "made-up"})
    web, sidecar, agent = targets()
    assert web == {
        "__address__": "192.0.2.2:90",
        "container_id": "web",
        "container_image": "web:1",
        "container_image_id": "sha256:1",
        "container_label_com_x": "y",
        "container_name": "/web",
        "container_network_mode": "a",
        "network_id": "n1",
        "network_ingress": "false",
        "network_internal": "true",
        "network_ip": "192.0.2.2",
        "network_label_k": "v",
        "network_name": "a",
        "network_scope": "local",
        "port_private": "90",
        "port_public": "9090",
        "port_public_ip": "192.0.2.9",
    }
    assert (sidecar["__address__"], agent["__address__"]) == ("192.0.2.2:80", "localhost")
    assert {request.headers.get("authorization") for request in engine.seen} == {"Bearer made-up"}
    assert json.loads(parse_qs(engine.seen[1].raw_query)["filters"][0]) == {"label": ["com.x"]}


ZONES = "<R><availabilityZoneInfo><item><zoneName>z</zoneName><zoneId>z1</zoneId></item></availabilityZoneInfo></R>"
FIRST_PAGE = (
    "<R><nextToken>2</nextToken><reservationSet><item><instancesSet><item/></instancesSet></item></reservationSet></R>"
)
SECOND_PAGE = """<R><reservationSet><item><ownerId>42</ownerId><instancesSet><item>
  <instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceState><name>running</name></instanceState>
  <instanceType>t3.nano</instanceType><placement><availabilityZone>z</availabilityZone></placement>
  <privateIpAddress>192.0.2.4</privateIpAddress><vpcId>vpc-1</vpcId><subnetId>s-1</subnetId>
  <tagSet><item><key>a:b</key><value>c</value></item></tagSet>
  <networkInterfaceSet><item><subnetId>s-1</subnetId><attachment><deviceIndex>1</deviceIndex></attachment>
    <ipv6AddressesSet><item><ipv6Address>2001:db8::4</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item>
  </ipv6AddressesSet></item></networkInterfaceSet>
</item></instancesSet></item></reservationSet></R>"""


@pytest.mark.slow
async def test_ec2_instances(mock, discover):
    def answer(request):
        return ZONES if b"Zones" in request.body else SECOND_PAGE if b"NextToken=2" in request.body else FIRST_PAGE

    ec2 = await mock(answer)
    targets = await discover("ec2", endpoint=ec2.url, port=9100, filters=[{"name": "tag:a", "values": ["c"]}], **KEYS)
    assert targets() == [
        {
            "__address__": "192.0.2.4:9100",
            "ami": "ami-1",
            "availability_zone": "z",
            "availability_zone_id": "z1",
            "default_ipv6_address": "2001:db8::4",
            "instance_id": "i-1",
            "instance_state": "running",
            "instance_type": "t3.nano",
            "ipv6_addresses": ",2001:db8::4,",
            "owner_id": "42",
            "primary_ipv6_addresses": ",,2001:db8::4,",
            "primary_subnet_id": "s-1",
            "private_ip": "192.0.2.4",
            "region": "eu-north-1",
            "subnet_id": ",s-1,",
            "tag_a_b": "c",
            "vpc_id": "vpc-1",
        }
    ]
    assert parse_qs(ec2.seen[1].body.decode())["Filter.1.Name"] == ["tag:a"]
    assert verified_scope(ec2.seen[1], KEYS["secret_key"]) == ("MADEUPKEY", "eu-north-1", "ec2")


def verified_scope(request, secret):
    """Check a request's Signature Version 4 as a receiver does, and return its key ID, region and service."""
    pattern = r"AWS4-HMAC-SHA256 Credential=(\w+)/(\S+), SignedHeaders=(\S+), Signature=(\w+)"
    key_id, scope, names, signature = re.fullmatch(pattern, request.headers.get("authorization")).groups()
    headers = "".join(f"{name}:{request.headers.get(name)}\n" for name in names.split(";"))
    canonical = "\n".join((request.method, request.path, "", headers, names, hashlib.sha256(request.body).hexdigest()))
    digest = hashlib.sha256(canonical.encode()).hexdigest()
    key = f"AWS4{secret}".encode()
    for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{request.headers.get('x-amz-date')}\n{scope}\n{digest}"):
        key = hmac.digest(key, part.encode(), "sha256")
    assert key.hex() == signature
    return key_id, *scope.split("/")[1:3]


async def write_once(url, sigv4):
    (settings,) = parse(json.dumps({"remote_write": [{"url": f"{url}/write", "sigv4": sigv4}]})).remote_write
    client = WriteClient(settings, SystemClock())
    try:
        assert await client.post(b"samples", 1)
    finally:
        await client.close()


async def test_remote_write_is_signed(mock):
    receiver = await mock(lambda _: "")
    await write_once(receiver.url, KEYS)
    assert verified_scope(receiver.seen[0], KEYS["secret_key"]) == ("MADEUPKEY", "eu-north-1", "aps")


@pytest.mark.parametrize("status", [302, 307])
async def test_remote_write_is_signed_again_after_a_redirect(mock, status):
    receiver = await mock(lambda seen: Response(status, [("location", "/moved")]) if seen.path == "/write" else "")
    await write_once(receiver.url, KEYS)
    assert [request.path for request in receiver.seen] == ["/write", "/moved"]
    assert verified_scope(receiver.seen[1], KEYS["secret_key"]) == ("MADEUPKEY", "eu-north-1", "aps")


async def test_a_redirect_to_another_server_gets_no_signature(mock):
    other = await mock(lambda _: "")
    receiver = await mock(lambda _: Response(307, [("location", f"{other.url}/write")]))
    await write_once(receiver.url, KEYS)
    assert other.seen[0].body == b"samples"
    assert [other.seen[0].headers.get(name) for name in ("authorization", "x-amz-date")] == ["", ""]


@pytest.mark.slow
async def test_remote_write_assumes_a_role(mock, monkeypatch):
    issued = """<R><AssumeRoleResult><Credentials><AccessKeyId>ROLEKEY</AccessKeyId>
      <SecretAccessKey>role-secret</SecretAccessKey><SessionToken>session</SessionToken>
      <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></R>"""
    receiver, sts = await mock(lambda _: ""), await mock(lambda _: issued)
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", sts.url)
    await write_once(receiver.url, KEYS | {"role_arn": "arn:aws:iam::000000000000:role/made-up", "external_id": "id"})
    assert parse_qs(sts.seen[0].body.decode())["ExternalId"] == ["id"]
    assert verified_scope(receiver.seen[0], "role-secret") == ("ROLEKEY", "eu-north-1", "aps")
    assert receiver.seen[0].headers.get("x-amz-security-token") == "session"


@pytest.mark.parametrize(
    ("kind", "call"),
    [
        ("docker", "discovery.docker.DockerDiscoverer._refresh"),
        ("ec2", "discovery.ec2.EC2Discoverer._refresh"),
        ("sigv4", "httpclient.aws.AwsSession.sign"),
    ],
)
async def test_a_library_that_hangs_leaves_the_threads_of_rules_and_the_wal_free(discover, monkeypatch, kind, call):
    hanging, released = threading.Event(), threading.Event()

    def hang(*_):
        hanging.set()
        released.wait()
        raise RequestError("timed out")

    monkeypatch.setattr(f"sextant._shared.promlib.{call}", hang)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    url = "http://server.invalid"
    settings = {"host": url} if kind == "docker" else {"endpoint": url, **KEYS}
    task = asyncio.create_task(write_once(url, KEYS) if kind == "sigv4" else discover(kind, **settings))
    try:
        await becomes(hanging.is_set)
        await becomes(asyncio.ensure_future(asyncio.to_thread(int)).done)
    finally:
        task.cancel()
        await asyncio.wait([task])
        released.set()


async def test_the_error_for_a_token_with_a_line_break_does_not_show_it():
    writer = {"url": "http://server.invalid", "authorization": {"credentials": "made-up\n"}}
    (settings,) = parse(json.dumps({"remote_write": [writer]})).remote_write
    with pytest.raises(RequestError, match=r"^control character in header 'authorization'$"):
        await WebClient(settings.http, SystemClock(), "test").request("GET", writer["url"], timeout_seconds=60)


@pytest.mark.parametrize("name", ["min_version", "max_version"])
def test_tls_versions_of_kubernetes_discovery_are_refused(name):
    section = {"role": "pod", "api_server": "https://cluster.invalid", "tls_config": {name: "TLS13"}}
    config = parse(json.dumps({"scrape_configs": [{"job_name": "a", "kubernetes_sd_configs": [section]}]}))
    assert config_refusals(config, config.scrape_configs) == [
        f'scrape job "a": kubernetes_sd_configs: tls_config.{name} is not supported'
    ]


def test_what_cannot_work_is_refused_and_only_hints_get_a_warning(monkeypatch):
    job = {
        "job_name": "a",
        "ec2_sd_configs": [KEYS],
        "docker_sd_configs": [
            {"host": "tcp://engine.invalid:1", "tls_config": {"server_name": "x"}},
            {"host": "unix://"},
        ],
        "basic_auth": {"password_ref": "x"},
        "scrape_protocols": ["OpenMetricsText2.0.0", "PrometheusText0.0.4"],
    }
    document = {
        "runtime": {"log_level": "debug"},
        "scrape_configs": [job],
        "remote_write": [{"url": "http://receiver.invalid", "sigv4": KEYS, "round_robin_dns": True}],
        "alerting": {"alertmanagers": [{"gce_sd_configs": [{"project": "p", "zone": "z"}]}]},
    }
    config = parse(json.dumps(document))
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "botocore", None)
        found = config_refusals(config, config.scrape_configs)
    assert config_warnings(config, config.scrape_configs) == [
        'scrape job "a": OpenMetricsText2.0.0 in scrape_protocols has no effect: targets are not asked for it',
        "remote_write http://receiver.invalid: round_robin_dns has no effect",
        "runtime: log_level has no effect",
    ]
    expected = [
        'scrape job "a": password_ref is not supported',
        'scrape job "a": ec2_sd_configs needs the aws extra',
        'scrape job "a": docker_sd_configs does not support tls_config.server_name',
        'scrape job "a": docker_sd_configs needs a host',
        "alertmanagers[0]: gce_sd_configs is not supported",
        "remote_write[0]: sigv4 needs the aws extra",
    ]
    assert [text[: len(start)] for text, start in zip(found, expected, strict=True)] == expected

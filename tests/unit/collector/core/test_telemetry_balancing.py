"""Back ends that come and go, behind a service of a cluster or behind a name."""

from pathlib import Path

import pytest

from sextant._systems.collector.exporters.loadbalancing import exporter as balancing
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import spans
from tests.support.collectors import eventually

pytestmark = pytest.mark.slow

BACKEND = """
receivers: {otlp: {protocols: {grpc: {endpoint: "%s:%d"}}}}
exporters: {sink: }
service: {pipelines: {traces: {receivers: [otlp], exporters: [sink]}}}
"""


def sending(exporter: str, settings: str) -> str:
    pipelines = f"service::pipelines::traces: {{receivers: [nop], exporters: [{exporter}]}}"
    return f"receivers: {{nop: }}\nexporters::{exporter}: {settings}\n{pipelines}"


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """All that the resolver knows."""
    known: dict[str, list[str]] = {}

    def look_up(host, port, *_):
        if host not in known:
            raise OSError("no such host")
        return [(2, 1, 6, "", (address, port)) for address in known[host]]

    monkeypatch.setattr("socket.getaddrinfo", look_up)
    known.update({address: [address] for address in ("127.0.0.1", "127.0.0.2")})
    return known


async def test_a_name_that_is_not_known_yet_keeps_nothing_from_starting(names, tmp_path: Path) -> None:
    port = free_port()
    settings = f"""
  protocol: {{otlp: {{tls: {{insecure: true}}}}}}
  resolver: {{dns: {{hostname: backends.test, port: {port}, interval: 20ms}}}}
  sending_queue: {{storage: file_storage}}
  retry_on_failure: {{enabled: true, initial_interval: 20ms}}"""
    storage = f"extensions::file_storage::directory: {tmp_path}\nservice::extensions: [file_storage]"
    async with collector(sending("loadbalancing", settings), storage) as front:
        await front.component("exporter", "loadbalancing").consume(spans("early"))
    async with collector(BACKEND % ("127.0.0.1", port)) as back, collector(sending("loadbalancing", settings), storage):
        names["backends.test"] = ["127.0.0.1"]
        await eventually(lambda: back.sinks["sink"].payloads)
    assert [one.item_count for one in back.sinks["sink"].payloads] == [1]


async def test_a_backend_that_cannot_be_set_up_is_tried_again(names, monkeypatch: pytest.MonkeyPatch) -> None:
    failures, build = [OSError("the certificate is being replaced")], balancing.build_otlp

    def build_or_fail(*arguments):
        if failures:
            raise failures.pop()
        return build(*arguments)

    port = free_port()
    settings = f"""
  protocol: {{otlp: {{tls: {{insecure: true}}}}}}
  resolver: {{dns: {{hostname: backends.test, port: {port}, interval: 20ms}}}}
  sending_queue: {{enabled: true}}
  retry_on_failure: {{enabled: true, initial_interval: 20ms}}"""
    async with collector(BACKEND % ("127.0.0.1", port)) as back, collector(sending("loadbalancing", settings)) as front:
        monkeypatch.setattr(balancing, "build_otlp", build_or_fail)
        await front.component("exporter", "loadbalancing").consume(spans("a"))
        names["backends.test"] = ["127.0.0.1"]
        await eventually(lambda: back.sinks["sink"].payloads)
    assert not failures


async def test_the_addresses_of_a_name_take_turns(names) -> None:
    port, names["backends.test"] = free_port(), ["127.0.0.1", "127.0.0.2"]
    settings = (
        f"{{endpoint: 'dns:///backends.test:{port}', tls: {{insecure: true}}, sending_queue: {{enabled: false}}}}"
    )
    async with (
        collector(BACKEND % ("127.0.0.1", port)) as one,
        collector(BACKEND % ("127.0.0.2", port)) as two,
        collector(sending("otlp", settings)) as front,
    ):
        while len(two.sinks["sink"].payloads) < 5:
            await front.component("exporter", "otlp").consume(spans("a"))
    assert len(one.sinks["sink"].payloads) >= 4


async def test_the_ready_pods_of_a_service(names, monkeypatch: pytest.MonkeyPatch) -> None:
    port, names["ready.backends.default"] = free_port(), ["127.0.0.1"]
    settings = f"""
  protocol: {{otlp: {{tls: {{insecure: true}}}}}}
  resolver: {{k8s: {{service: backends, ports: [{port}], return_hostnames: true}}}}
  sending_queue: {{enabled: true}}
  retry_on_failure: {{enabled: true, initial_interval: 20ms}}"""
    endpoints = [
        {"addresses": [f"pod-{name}.test"], "hostname": name, "conditions": {"ready": name == "ready"}}
        for name in ("ready", *"abcdefgh")
    ]
    metadata = {"name": "one", "labels": {"kubernetes.io/service-name": "backends"}}
    async with Cluster(ClusterOptions(listen=True, scheduler=False)) as cluster:
        monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
        async with (
            collector(BACKEND % ("127.0.0.1", port)) as back,
            collector(sending("loadbalancing", settings)) as front,
        ):
            await front.component("exporter", "loadbalancing").consume(spans("a", "b"))
            path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
            await cluster.client().call(
                "POST", path, (), {"metadata": metadata, "addressType": "FQDN", "endpoints": endpoints}
            )
            await eventually(lambda: back.sinks["sink"].payloads)
    assert [one.item_count for one in back.sinks["sink"].payloads] == [2]

"""``mesh explain`` follows a proxy's traffic and DNS capture."""

from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from sextant._systems.mesh.debug.explain import Explanation, RequestToExplain, explain
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.inject.pods import InjectionConfig
from sextant._systems.mesh.model.workloads import workload_of
from sextant._systems.mesh.server.monitoring import Monitoring
from tests.support.meshes import obj, settings, world_of

ENTRIES = [
    obj(
        "ServiceEntry",
        f"hosts: [{name}.test], resolution: DNS, ports: [{{number: 5432, name: t, protocol: TCP}}]",
        name,
    )
    for name in "ab"
]
TO_B = {"outbound|5432||b.test": 100}
DNS = "proxyMetadata: {ISTIO_META_DNS_CAPTURE: 'true'}"
NONE = {"sidecar.istio.io/interceptionMode": "NONE"}


def pod(env="", **meta):
    spec = f"containers: [{{name: istio-proxy, env: [{env}]}}]"
    return obj("Pod", spec, "c", **meta) | {"status": {"podIP": "10.1.1.1"}}


def explained(url, source, *objects):
    world = world_of(*ENTRIES, *objects)
    return explain(world, lambda proxy: snapshot_for(world, proxy, ()), RequestToExplain(url, source))


async def test_an_injected_proxy_is_explained_by_what_it_is_served():
    world = world_of(*ENTRIES, pod())
    metadata = {"INJECTED": "true", "DNS_PROXY": "true"}
    node = Mock(id="sidecar~10.1.1.1~c.default~default.svc", metadata=metadata, region="", zone="", sub_zone="")
    live = workload_of(world, node)
    discovery = Mock(members={"0": [Mock(node=node)]}, groups={"0": Mock(served=snapshot_for(world, live, ()))})
    world.remove(("ServiceEntry", "default", "b"))
    control = Mock(world=world, workloads={"0": live}, discovery=discovery, patches=())
    monitoring = Monitoring(control, Mock(), InjectionConfig(), Mock())
    question = {"url": "tcp://b.test:5432", "source": "c"}
    response = await monitoring._show("explain", question, Mock(body=AsyncMock(return_value=b"")))
    assert msgspec.json.decode(response.body, type=Explanation).clusters == TO_B


@pytest.mark.parametrize(
    "cause",
    [
        pod(annotations={"proxy.istio.io/config": DNS}),
        pod("{name: ISTIO_META_DNS_CAPTURE, value: 'true'}"),
        settings(f"defaultConfig: {{{DNS}}}"),
    ],
)
def test_automatic_addresses_tell_hosts_on_one_port_apart(cause):
    assert explained("tcp://b.test:5432", "c", cause).clusters == TO_B


def test_without_dns_capture_the_oldest_entry_gets_the_port():
    assert explained("tcp://b.test:5432", "c", pod()).clusters == {"outbound|5432||a.test": 100}


def test_without_interception_only_outgoing_http_meets_the_proxy():
    objects = pod(annotations=NONE), obj("AuthorizationPolicy")
    assert explained("http://b.test", "c", *objects).steps[0].decision == "127.0.0.1_15002, as HTTP"
    for url, source in (("tcp://b.test:5432", "c"), ("http://10.1.1.1", "")):
        assert "bypasses the proxy" in explained(url, source, *objects).steps[-1].decision

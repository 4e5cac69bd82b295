"""What the ingress gateway gets beside its manifests, and what an upgrade says about Ingresses."""

import pytest

from sextant._cluster.bundled.ingress import IngressInstaller
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds.hostports import local_ports
from sextant._shared.kube.kinds.ingress_annotations import DEFAULT_CERTIFICATE, LOCALHOST_SERVICE
from sextant._systems.mesh.generate.gateways import gateway_resources
from sextant._systems.mesh.inject.gateways import classic_gateway
from sextant._systems.mesh.model.ingress_tls import certificates
from sextant._systems.mesh.model.workloads import Workload
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.ingresses import ingress, ingress_class
from tests.support.meshes import needs_envoy, world_of
from tests.support.waits import becomes

pytestmark = [pytest.mark.slow, *needs_envoy]
ROOT = "istio-system"
GATEWAY = "istio-ingressgateway"


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        yield cluster.client()


async def install(client, site, message="served at http://site.localhost:8880", **options):
    async def events():
        return [event["message"] for event in (await client.list(r.CORE_EVENTS, "default"))["items"]]

    await client.create(r.INGRESSES, site, "default")
    async with StandaloneHost("test") as host:
        host.spawn(IngressInstaller(client, has_mesh=True, **options).run(), name="installer")
        await becomes(events, [message])


async def test_a_gateway_that_was_there_first_gets_the_local_ports_and_names(client):
    await client.create(r.NAMESPACES, {"metadata": {"name": ROOT}})
    *_, service, _ = classic_gateway(GATEWAY, ROOT, "LoadBalancer")
    stored = await client.create(r.SERVICES, service, ROOT)
    await install(client, ingress())
    assert await client.get(r.SERVICES, GATEWAY, ROOT) == stored
    companion = await client.get(r.SERVICES, LOCALHOST_SERVICE, ROOT)
    assert local_ports(companion) == {80: 8880, 443: 8843}
    proxy = Workload("router", ROOT, frozenset(service["spec"]["selector"].items()))
    generated = gateway_resources(world_of(ingress_class(), ingress(), stored, companion), proxy)
    assert any(b"site.localhost" in resource.body for resource in generated)


async def test_an_ingress_without_a_class_is_not_called_served_if_none_is_the_default(client):
    await client.create(r.INGRESSCLASSES, ingress_class() | {"metadata": {"name": "istio"}})
    site = ingress()
    site["spec"].pop("ingressClassName", None)
    await install(client, site, "it names no class, and the IngressClass 'istio' is not the default")


async def test_the_default_certificate_is_served_once_an_ingress_wants_tls(client):
    await install(client, ingress())
    default = await client.get(r.SECRETS, DEFAULT_CERTIFICATE, ROOT)
    assert certificates(world_of(ingress_class(), default, ingress())) == {}
    assert certificates(world_of(ingress_class(), default, ingress(tls="late"))) == {(ROOT, DEFAULT_CERTIFICATE): ["*"]}


@pytest.mark.parametrize("annotations", [{}, {"denylist_source_range": "192.0.2.0/24"}])
async def test_address_lists_keep_the_gateway_where_it_sees_addresses(client, annotations):
    await install(client, ingress(**annotations), is_entrance=True)
    pod = (await client.get(r.DEPLOYMENTS, GATEWAY, ROOT))["spec"]["template"]["spec"]
    assert ("requiredDuringSchedulingIgnoredDuringExecution" in pod["affinity"]["nodeAffinity"]) == bool(annotations)

"""The events, the status and the diagnosis of Ingresses, with the control plane on an API server."""

import pytest
import pytest_asyncio

from sextant._cluster.bundled.component import BundledConfig, BundledObjects
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.lookup import find
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from sextant._tools.diagnosis.collector import collect
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.ingresses import certificate, ingress, ingress_class, secret
from tests.support.meshes import needs_envoy
from tests.support.waits import becomes

pytestmark = [
    pytest.mark.ci,
    *needs_envoy,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.xdist_group("mesh-ingress-events"),
]
RESOURCES = {"Ingress": r.INGRESSES, "IngressClass": r.INGRESSCLASSES, "Secret": r.SECRETS}
ADDRESS = "192.0.2.10"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client():
    config = MeshConfig(grpc_address="", secure_grpc_address="", monitoring_address="", https_address="")
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        for name in ("istio-system", "red", "blue"):
            await client.create(r.NAMESPACES, {"metadata": {"name": name}})
        bundled = BundledObjects(cluster.client(), BundledConfig(has_mesh=True))
        async with running({"mesh": Pilot(config, cluster.client()), "bundled": bundled}):
            await create(client, ingress("first", host="first.test"))

            async def has_gateway():
                return bool(await find(client, r.SERVICES, "istio-ingressgateway", "istio-system"))

            await becomes(has_gateway)
            status = {"status": {"loadBalancer": {"ingress": [{"ip": ADDRESS, "ipMode": "Proxy"}]}}}
            await client.patch(r.SERVICES, "istio-ingressgateway", status, "istio-system", subresource="status")
            yield client


async def create(client, *manifests):
    for manifest in manifests:
        await client.create(RESOURCES[manifest["kind"]], manifest, manifest["metadata"].get("namespace", ""))


async def has_event(client, key, *parts):
    namespace, _, name = key.rpartition("/")

    async def messages():
        events = (await client.list(r.CORE_EVENTS, namespace or "default"))["items"]
        texts = [
            f"{event['reason']}: {event['message']}" for event in events if event["involvedObject"]["name"] == name
        ]
        return any(all(part in text for part in parts) for text in texts) or texts

    await becomes(messages, True)


async def has_addresses(client, name, expected):
    async def addresses():
        return (await client.get(r.INGRESSES, name, "default"))["status"]["loadBalancer"].get("ingress")

    await becomes(addresses, expected)


def faulty(port, reason):
    return [{"ip": ADDRESS, "ports": [{"port": port, "protocol": "TCP", "error": f"sextant.dev/{reason}"}]}]


async def causes(client, name):
    findings = diagnose(await collect(client, "default"))
    return [finding.cause for finding in findings if finding.rule == "ingress" and finding.object.name == name]


async def test_a_tls_secret_is_missing_then_bad_then_served(client):
    await create(client, ingress("site", tls="cert"))
    await has_event(client, "site", "BadTLSSecret: its TLS Secret cert does not exist")
    assert await causes(client, "site") == ["its TLS Secret cert does not exist"]
    mismatched = certificate("cert")
    mismatched["data"]["tls.key"] = certificate("cert")["data"]["tls.key"]
    await create(client, mismatched)
    await has_event(client, "site", "does not hold a PEM certificate")
    await has_addresses(client, "site", faulty(443, "BadTLSSecret"))
    assert "does not hold a PEM certificate" in (await causes(client, "site"))[0]
    await client.patch(r.SECRETS, "cert", certificate("cert"), "default")
    await has_event(client, "site", "served at https://a.test:8843 on 127.0.0.1")
    await has_event(client, "site", f"served at https://a.test on {ADDRESS}")
    await has_addresses(client, "site", [{"ip": ADDRESS}])
    assert await causes(client, "site") == []


async def test_an_expired_certificate_for_another_name_is_reported(client):
    await create(client, certificate("old", "z.test", age=3e7), ingress("old", host="old.test", tls="old"))
    await has_event(client, "old", "has expired")
    await has_event(client, "old", "is not for old.test")


async def test_an_older_ingress_cannot_be_edited_to_take_a_tls_host(client):
    await create(client, certificate("blue/cert", "shop.test"), ingress("blue/elder", host="blue.test"))
    await create(client, certificate("red/cert", "shop.test"), ingress("red/shop", host="shop.test", tls="cert"))

    async def is_recorded():
        return "shop.test red" in str(await find(client, r.CONFIGMAPS, "sextant-ingress-hosts", "istio-system"))

    await becomes(is_recorded)
    await client.patch(r.INGRESSES, "elder", ingress("blue/elder", host="shop.test", tls="cert"), "blue")
    await has_event(client, "blue/elder", "TLSHostTaken: namespace red already serves shop.test")
    await client.delete(r.INGRESSES, "shop", "red")
    await has_event(client, "blue/elder", "served at https://shop.test:8843")


async def test_each_annotation_without_effect_has_an_event(client):
    users = secret("users", {"auth": "ann:$6$salt$hash"})
    options = {"proxy_buffering": "on", "proxy_body_size": "10MB", "auth_url": "http://login.test"}
    await create(client, users, ingress("noted", host="n.test", auth_type="basic", auth_secret="users", **options))
    await has_event(client, "noted", "AnnotationIgnored", "/proxy-buffering is not supported")
    await has_event(client, "noted", "AccessClosed", "'10MB' is not a size")
    await has_event(client, "noted", "AccessClosed", "no Service, Ingress or ServiceEntry serves login.test:80/")
    await has_event(client, "noted", "AccessClosed", "has no line USER:HASH")
    await has_addresses(client, "noted", faulty(80, "AccessClosed"))
    assert "requests get 503" in (await causes(client, "noted"))[0]


async def test_a_user_of_an_auth_map_without_a_hash_has_an_event(client):
    users = secret("map", {"ann": "{SHA}" + "A" * 27 + "=", "bob": "plain text"})
    options = {"auth_type": "basic", "auth_secret": "map", "auth_secret_type": "auth-map"}
    await create(client, users, ingress("mapped", host="m.test", **options))
    await has_event(client, "mapped", "UnsupportedPasswordHash", "1 of the users in map")


async def test_the_gateway_stands_in_for_ingress_nginx_and_steps_aside(client):
    await create(client, ingress("chart", host="chart.test", by="nginx"))
    await has_event(client, "chart", "until there is an IngressClass 'nginx'")
    await has_addresses(client, "chart", [{"ip": ADDRESS}])
    await create(client, ingress_class("nginx", "k8s.io/ingress-nginx"))
    await has_event(client, "chart", "left to the controller of the IngressClass 'nginx'")
    await has_addresses(client, "chart", None)

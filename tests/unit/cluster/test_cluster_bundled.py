"""The objects that ``sextant up`` provides, and the SDK injection that depends on them."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from sextant._cluster.addons.instrumentation.admission import INJECT_SDK
from sextant._cluster.bundled.component import BundledConfig, BundledObjects
from sextant._cluster.bundled.node_role import keep_role_label
from sextant._cluster.bundled.services import COLLECTOR
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.controlplane import _local_registry
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.lookup import find
from sextant._systems.kubernetes.apiserver.egress import publish_local_registry
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        await client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        yield client


async def admitted(client, annotations, *containers, **metadata):
    """The variables of each container of a new pod."""
    spec = {"containers": [{"image": "a:1", **container} for container in containers or [{"name": "web"}]]}
    pod = {"metadata": {"generateName": "p-", "annotations": annotations, **metadata}, "spec": spec}
    stored = await client.create(r.PODS, pod, "default")
    return [{v["name"]: v.get("value") for v in container.get("env", ())} for container in stored["spec"]["containers"]]


async def test_the_first_container_is_pointed_at_the_collector(client):
    assert await admitted(client, {INJECT_SDK: "true"}) == [{}]
    await COLLECTOR.point_at(client, "10.88.0.1")
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "shop-abc", "uid": "1"}
    annotations = {INJECT_SDK: "True", "resource.opentelemetry.io/team": "a,b=$(X)"}
    web, other = await admitted(
        client,
        annotations,
        {"name": "web"},
        {"name": "other"},
        ownerReferences=[owner],
        labels={"pod-template-hash": "abc"},
    )
    assert other == {}
    assert web["OTEL_SERVICE_NAME"] == "shop"
    assert web["OTEL_EXPORTER_OTLP_ENDPOINT"] == "http://otel-collector.kube-system.svc:4318"
    assert web["OTEL_EXPORTER_OTLP_PROTOCOL"] == "http/protobuf"
    assert list(web)[-1] == "OTEL_RESOURCE_ATTRIBUTES"
    assert set(web["OTEL_RESOURCE_ATTRIBUTES"].split(",")) >= {
        "k8s.deployment.name=shop",
        "k8s.pod.name=$(OTEL_RESOURCE_ATTRIBUTES_POD_NAME)",
        "team=a%2Cb%3D%24%28X%29",
    }


async def test_the_runs_of_a_cron_job_are_one_service(client):
    await COLLECTOR.point_at(client, "10.88.0.1")
    owner = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "nightly", "uid": "1"}
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "web", "image": "a:1"}]}}
    job = {"metadata": {"name": "nightly-29", "ownerReferences": [owner]}, "spec": {"template": template}}
    await client.create(r.JOBS, job, "default")
    owners = [owner | {"kind": "Job", "name": "nightly-29"}]
    (web,) = await admitted(client, {INJECT_SDK: "true"}, ownerReferences=owners)
    assert web["OTEL_SERVICE_NAME"] == "nightly"
    assert {"k8s.cronjob.name=nightly", "k8s.job.name=nightly-29"} <= set(web["OTEL_RESOURCE_ATTRIBUTES"].split(","))


async def test_a_containers_own_variables_are_kept(client):
    await COLLECTOR.point_at(client, "10.88.0.1")
    own = {
        "OTEL_RESOURCE_ATTRIBUTES": "k8s.pod.name=x",
        "OTEL_SERVICE_NAME": "mine",
        "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc",
    }
    container = {"name": "web", "env": [{"name": name, "value": value} for name, value in own.items()]}
    (web,) = await admitted(client, {INJECT_SDK: "true"}, container)
    assert web["OTEL_SERVICE_NAME"] == "mine"
    assert web["OTEL_EXPORTER_OTLP_ENDPOINT"].endswith(":4317")
    assert [pair for pair in web["OTEL_RESOURCE_ATTRIBUTES"].split(",") if "k8s.pod.name" in pair] == ["k8s.pod.name=x"]


async def test_a_namespace_asks_for_its_pods_and_a_pod_may_decline(client):
    await COLLECTOR.point_at(client, "10.88.0.1")
    await client.patch(r.NAMESPACES, "default", {"metadata": {"annotations": {INJECT_SDK: "true"}}})
    names = {"instrumentation.opentelemetry.io/container-names": "b"}
    first, second = await admitted(client, names, {"name": "a"}, {"name": "b"})
    assert (first, second["OTEL_SERVICE_NAME"]) == ({}, "b")
    assert await admitted(client, {INJECT_SDK: "false"}) == [{}]


async def test_the_collectors_service_goes_with_the_collector_but_a_users_stays(client):
    await COLLECTOR.point_at(client, "10.88.0.1")
    endpoints = await client.get(r.ENDPOINTSLICES, "otel-collector", "kube-system")
    assert endpoints["endpoints"][0]["addresses"] == ["10.88.0.1"]
    await COLLECTOR.delete(client)
    assert await find(client, r.SERVICES, "otel-collector", "kube-system") is None

    service = {"metadata": {"name": "otel-collector"}, "spec": {"ports": [{"port": 1}]}}
    theirs = await client.create(r.SERVICES, service, "kube-system")
    await COLLECTOR.point_at(client, "10.88.0.1")
    await COLLECTOR.delete(client)
    assert await client.get(r.SERVICES, "otel-collector", "kube-system") == theirs


async def test_a_control_plane_without_a_collector_withdraws_only_its_own(client):
    await COLLECTOR.point_at(client, "10.88.0.1")
    for address, stays in (("10.89.1.1", True), ("10.88.0.1", False)):
        await COLLECTOR.withdraw(client, address)
        assert bool(await find(client, r.SERVICES, "otel-collector", "kube-system")) is stays


async def test_the_systems_services_move_to_another_control_plane():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster, AsyncExitStack() as first:

        def control_plane(address):
            config = BundledConfig(address, has_mesh=True, shared_address=address)
            return running({"bundled": BundledObjects(cluster.client(), config)})

        async def endpoints():
            slices = (await cluster.client().list(r.ENDPOINTSLICES, "kube-system"))["items"]
            return {one["metadata"]["name"]: one["endpoints"][0]["addresses"] for one in slices}

        await first.enter_async_context(control_plane("10.88.0.1"))
        await becomes(endpoints, {"istiod": ["10.88.0.1"], "otel-collector": ["10.88.0.1"]})
        await first.aclose()
        async with control_plane("10.89.1.1"):
            await becomes(endpoints, {"istiod": ["10.89.1.1"], "otel-collector": ["10.89.1.1"]})
            leases = (await cluster.client().list(r.LEASES, "kube-system"))["items"]
            held = {lease["metadata"]["name"] for lease in leases if lease["spec"].get("holderIdentity")}
            assert held == {"sextant-ingress-installer", "sextant-istiod", "sextant-otel-collector"}


@asynccontextmanager
async def with_ingress(client, *, has_mesh, **spec):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    await client.create(
        r.INGRESSES, {"metadata": {"name": "shop"}, "spec": {"defaultBackend": backend, **spec}}, "default"
    )

    async def events():
        return [event["message"] for event in (await client.list(r.CORE_EVENTS, "default"))["items"]]

    async with StandaloneHost("test", SystemClock()) as host:
        await BundledObjects(client, BundledConfig(has_mesh=has_mesh)).start(host)
        yield events


@pytest.mark.parametrize("spec", [{}, {"ingressClassName": "istio"}])
async def test_the_first_ingress_brings_the_gateway(client, spec):
    async with with_ingress(client, has_mesh=True, **spec) as events:
        await becomes(events, ["served at http://shop.localhost:8880"])
    service = await client.get(r.SERVICES, "istio-ingressgateway", "istio-system")
    assert not any("nodePort" in port for port in service["spec"]["ports"])
    assert await find(client, r.DEPLOYMENTS, "istio-ingressgateway", "istio-system")
    assert await find(client, r.INGRESSCLASSES, "istio")


async def test_an_ingress_that_is_not_served_says_why(client):
    async with with_ingress(client, has_mesh=False) as events:
        await becomes(events, ["this Ingress is not served: the cluster runs without its mesh system"])
    assert await find(client, r.INGRESSCLASSES, "istio") is None


async def test_an_ingress_of_an_unknown_class_says_so(client):
    async with with_ingress(client, has_mesh=True, ingressClassName="kong") as events:
        await becomes(events, ["there is no IngressClass 'kong'; the bundled gateway serves the class 'istio'"])


async def test_the_bundled_objects_leave_the_registry_to_the_api_server():
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster:
        client = cluster.client()
        await publish_local_registry("127.0.0.1:5000", cluster.api.server)
        async with running({"bundled": BundledObjects(cluster.client(), BundledConfig("10.88.0.1"))}):

            async def has_endpoints():
                return bool(await find(client, r.ENDPOINTSLICES, "otel-collector", "kube-system"))

            await becomes(has_endpoints)
            announced = await client.get(r.CONFIGMAPS, "local-registry-hosting", "kube-public")
    assert announced["data"] == {"localRegistryHosting.v1": 'host: "127.0.0.1:5000"\n'}


async def test_the_control_planes_node_gets_its_role_and_keeps_a_value(client):
    role = "node-role.kubernetes.io/control-plane"

    async def roles():
        nodes = (await client.list(r.NODES))["items"]
        return {node["metadata"]["name"]: node["metadata"].get("labels", {}).get(role) for node in nodes}

    async def has_roles(**expected):
        return await roles() == expected

    for name, labels in (("old", {}), ("k3s", {role: "true"}), ("worker", {})):
        await client.create(r.NODES, {"metadata": {"name": name, "labels": labels}})
    async with StandaloneHost("roles") as host:
        for name in ("k3s", "old", "new"):
            host.spawn(keep_role_label(client, name), name=name)
        await becomes(lambda: has_roles(old="", k3s="true", worker=None))
        await client.create(r.NODES, {"metadata": {"name": "new"}})
        await becomes(lambda: has_roles(old="", k3s="true", worker=None, new=""))


@pytest.mark.parametrize(("displaced", "address"), [((), "127.0.0.1:5000"), (("registry",), "")])
def test_a_registry_whose_port_was_taken_is_not_published(tmp_path, displaced, address):
    assert _local_registry(Layout(tmp_path), ClusterSettings(added=("registry",), displaced=displaced)) == address

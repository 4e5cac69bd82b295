"""Bundled parts give way to what a user installs, in the control plane of ``sextant up``, run in this process."""

import asyncio
import contextlib
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.addons.admissionpolicy.kinds import AdmissionPolicy
from sextant._cluster.addons.inference.kserve.kind import InferenceService
from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS, TASKS
from sextant._cluster.addons.pipelines.model.kinds import definition as pipelines_definition
from sextant._cluster.installed import installed
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, save_settings
from sextant._cluster.wiring.controlplane import control_plane_stages
from sextant._shared.foundation.assembly import assemble
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import flatten
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.controller.custom import definition_of
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.discovery import Discovery, RESTMapper
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, SERVICES, ResourceType
from sextant._shared.kube.client.rest import WriteOptions
from sextant._shared.kube.kinds import bundled
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.etcd.engine import DeleteRangeRequest
from sextant._systems.kubernetes.apiserver.migrations.steps import STAMP
from sextant._systems.mesh.kubernetes.definitions import define
from sextant._systems.mesh.model.ingress import served_ingresses
from sextant._systems.mesh.model.ingress_tls import certificates
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, definitions
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from sextant._tools.cli.commands.crds import crds
from sextant._tools.testkit.ports import free_port
from tests.support.cli_runner import CliRunner
from tests.support.ingresses import annotated, certificate, ingress, ingress_class
from tests.support.meshes import world_of
from tests.support.peers import peer
from tests.support.waits import becomes

pytestmark = pytest.mark.ci

APISERVICES = ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)
WEBHOOKS = ResourceType(
    "admissionregistration.k8s.io", "v1", "mutatingwebhookconfigurations", "MutatingWebhookConfiguration", False
)
GRANTS, ENTRIES, CLASSES = (CUSTOM_KINDS[kind] for kind in ("ReferenceGrant", "ServiceEntry", "GatewayClass"))
ENTRY = {"hosts": ["kept.example"], "ports": [{"number": 80, "name": "http", "protocol": "HTTP"}]}
GRANT = {"from": [{"group": "", "kind": "Pod", "namespace": "a"}], "to": [{"group": "", "kind": "Secret"}]}
DNS = ("kube-dns", "kube-system")


@pytest.fixture
def up(tmp_path):
    """Start the API server, and the named components of the second stage, with these settings."""
    layout, port = Layout(tmp_path / "data").create(), free_port()

    @contextlib.asynccontextmanager
    async def start(*workers, **fields):
        settings = ClusterSettings(port=port, **fields)
        save_settings(layout, settings)
        first, second = control_plane_stages(layout, settings)
        stages = [first(), {name: config for name, config in second().items() if name in workers}]
        present = {"registry": installed()}
        async with contextlib.AsyncExitStack() as stack:
            for configs in stages:
                assembly = assemble(installed(), "system", configs, present)
                await stack.enter_async_context(running(assembly.components, assembly.requires))
                present |= assembly.components
            api = present["apiserver"]
            yield SimpleNamespace(
                api=api,
                admin=client_for(api, "admin", ("system:masters",)),
                system=lambda name: client_for(api, f"system:sextant:{name}", user_agent=f"sextant-{name}"),
                kubeconfig=layout.kubeconfig,
            )

    return start


@contextlib.asynccontextmanager
async def mesh_of(cluster, directory, **fields):
    addresses = dict.fromkeys(("grpc_address", "secure_grpc_address", "monitoring_address", "https_address"), "")
    pilot = Pilot(MeshConfig(directory=directory / "ca", **addresses, **fields), cluster.system("mesh"))
    async with running({"mesh": pilot}):
        yield pilot


def manifest(resource, name, namespace="", **fields):
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def users_crd(resource, version):
    """Return a CRD for a bundled kind, as another project's release might have it."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": resource.group,
        "scope": "Namespaced" if resource.namespaced else "Cluster",
        "names": {"kind": resource.kind, "plural": resource.plural},
        "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
    }
    crd = manifest(CUSTOMRESOURCEDEFINITIONS, resource.group_resource, spec=spec)
    crd["metadata"]["annotations"] = {"api-approved.kubernetes.io": "https://example.test/approval"}
    return crd


async def create(client, resource, name, namespace="", **fields):
    return await client.create(resource, manifest(resource, name, namespace, **fields), namespace)


async def names(client, resource, namespace=""):
    return sorted(map(meta.name, (await client.list(resource, namespace))["items"]))


async def versions(client, resource):
    mapper = await Discovery(client).mapper()
    return {served.type.version for served in mapper if served.type.group_resource == resource.group_resource}


async def store_like_the_third_release(cluster, *kinds):
    for kind in kinds:
        await cluster.system("mesh").create(CUSTOMRESOURCEDEFINITIONS, definitions()[kind])
        await becomes(lambda kind=kind: bool_of(versions(cluster.admin, CUSTOM_KINDS[kind])))


async def bool_of(awaitable):
    return bool(await awaitable)


async def test_another_version_of_a_crd_applies_and_the_mesh_follows_it(up, tmp_path):
    older = ResourceType(GRANTS.group, "v1beta1", GRANTS.plural, GRANTS.kind)
    async with up() as cluster, mesh_of(cluster, tmp_path) as pilot:

        def known():
            return {name for name in ("before", "after") if pilot.control.world.peek(GRANTS.kind, "default", name)}

        await create(cluster.admin, GRANTS, "before", "default", spec=GRANT)
        await becomes(known, {"before"})
        await cluster.admin.apply(CUSTOMRESOURCEDEFINITIONS, users_crd(GRANTS, "v1beta1"), field_manager="kubectl")
        await becomes(lambda: versions(cluster.admin, GRANTS), {"v1beta1"})
        assert (await cluster.admin.get(older, "before", "default"))["spec"] == GRANT
        await create(cluster.admin, older, "after", "default", spec=GRANT)
        await cluster.admin.delete(older, "before", "default")
        await becomes(known, {"after"})
    async with up() as cluster, mesh_of(cluster, tmp_path):
        assert await versions(cluster.admin, GRANTS) == {"v1beta1"}
        assert await names(cluster.admin, CUSTOMRESOURCEDEFINITIONS) == [GRANTS.group_resource]


async def test_a_chart_installs_crds_and_the_metrics_api_service(up, tmp_path):
    service = {"service": {"name": "metrics-server", "namespace": "kube-system"}, "insecureSkipTLSVerify": True}
    api = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}
    objects = [users_crd(ENTRIES, "v1"), manifest(APISERVICES, "v1beta1.metrics.k8s.io", spec=api | service)]
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: base, version: 1.0.0}")
    (tmp_path / "chart/templates/all.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    async with up("resource-metrics") as cluster, mesh_of(cluster, tmp_path):
        await create(cluster.admin, ENTRIES, "kept", "default", spec=ENTRY)
        await becomes(lambda: bool_of(find(cluster.admin, APISERVICES, f"v1.{ENTRIES.group}")))
        command = [peer("helm"), "install", "base", tmp_path / "chart", f"--kubeconfig={cluster.kubeconfig}"]
        helm = await asyncio.create_subprocess_exec(
            *command, env={"HOME": str(tmp_path)}, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        output, _ = await helm.communicate()
        assert helm.returncode == 0, output
        assert (await cluster.admin.get(ENTRIES, "kept", "default"))["spec"] == ENTRY


@pytest.mark.parametrize("without", [(), ("mesh",)])
async def test_the_crds_of_the_third_release_become_fallbacks_unless_a_user_changed_them(up, without):
    async with up(without=("mesh",)) as cluster:
        await store_like_the_third_release(cluster, "ServiceEntry", "ReferenceGrant")
        kept = await create(cluster.admin, ENTRIES, "kept", "default", spec=ENTRY)
        label = {"metadata": {"labels": {"mine": "yes"}}}
        await cluster.admin.patch(CUSTOMRESOURCEDEFINITIONS, GRANTS.group_resource, label)
    for _ in range(2):
        async with up(without=without) as cluster:
            await becomes(lambda: names(cluster.admin, CUSTOMRESOURCEDEFINITIONS), [GRANTS.group_resource])
            assert await cluster.admin.get(ENTRIES, "kept", "default") == kept


async def test_the_stored_api_service_of_the_bundled_resource_metrics_is_removed(up):
    name = "v1beta1.metrics.k8s.io"
    spec = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 1000, "versionPriority": 100}
    async with up() as cluster:
        labels = {"kube-aggregator.kubernetes.io/automanaged": "true"}
        await cluster.admin.create(APISERVICES, {"metadata": {"name": name, "labels": labels}, "spec": spec})
    async with up() as cluster:
        assert name not in await names(cluster.admin, APISERVICES)


@pytest.mark.long
async def test_the_printed_crds_can_be_stored_and_outlast_a_restart(up):
    printed = CliRunner().invoke(
        crds, ["inference", "mesh", "metrics", "pipelines", "policies"], catch_exceptions=False
    )
    manifests = yamlio.load_all(printed.output)
    async with up() as cluster:
        await create(cluster.admin, ENTRIES, "kept", "default", spec=ENTRY)
        await install_definitions(cluster.admin, manifests, "kubectl")
    async with up() as cluster:
        stored = await names(cluster.admin, CUSTOMRESOURCEDEFINITIONS)
        assert stored == sorted(map(meta.name, manifests))
        assert {"gateways.gateway.networking.k8s.io", TASKRUNS.group_resource} <= set(stored)
        assert await names(cluster.admin, ENTRIES) == ["kept"]


async def test_the_mesh_does_not_take_a_failed_discovery_for_absent_kinds(monkeypatch):
    async def mapper():
        return RESTMapper(failed_groups={"security.istio.io/v1": "stale"})

    monkeypatch.setattr(
        "sextant._systems.mesh.kubernetes.definitions.Discovery", lambda _client: SimpleNamespace(mapper=mapper)
    )
    with pytest.raises(TransportError, match="security"):
        await define(None, installs=False)


async def test_disabled_kinds_are_not_served_and_come_back_with_their_objects(up, tmp_path):
    async with up() as cluster:
        await create(cluster.admin, ENTRIES, "kept", "default", spec=ENTRY)
    disabled = ("mesh-crds", "metrics-server", "monitoring-crds")
    async with (
        up("resource-metrics", disabled=disabled) as cluster,
        mesh_of(cluster, tmp_path, existing_crds_only=True),
    ):
        groups = {served.type.group for served in await Discovery(cluster.admin).mapper()}
        assert groups.isdisjoint({ENTRIES.group, GRANTS.group, "monitoring.coreos.com", "metrics.k8s.io"})
        await cluster.admin.create(CUSTOMRESOURCEDEFINITIONS, users_crd(CLASSES, "v1"))
        await becomes(lambda: bool_of(find(cluster.admin, CLASSES, "istio")))
    async with up() as cluster:
        assert await names(cluster.admin, ENTRIES) == ["kept"]


async def test_objects_of_a_disabled_kind_go_with_their_namespace(up):
    async with up() as cluster:
        for name in ("shop", "shop-2"):
            await create(cluster.admin, resources.NAMESPACES, name)
            await create(cluster.admin, ENTRIES, name, name, spec=ENTRY)
    async with up(disabled=("mesh-crds",)) as cluster:
        await cluster.admin.delete(resources.NAMESPACES, "shop")
        emptied = await cluster.admin.get(resources.NAMESPACES, "shop") | {"spec": {"finalizers": []}}
        await cluster.admin.update(resources.NAMESPACES, emptied, subresource="finalize")
        assert "shop" not in await names(cluster.admin, resources.NAMESPACES)
    async with up() as cluster:
        assert await names(cluster.admin, ENTRIES) == ["shop-2"]


async def test_disabling_the_kinds_leaves_stored_policies_in_force(up, tmp_path):
    async with up() as cluster:
        await create(cluster.admin, CUSTOM_KINDS["AuthorizationPolicy"], "deny-all", "default", spec={})
    async with up(disabled=("mesh-crds",)) as cluster, mesh_of(cluster, tmp_path, existing_crds_only=True) as mesh:
        assert mesh.control.world.peek("AuthorizationPolicy", "default", "deny-all")
        assert not await versions(cluster.admin, CUSTOM_KINDS["PeerAuthentication"])


@pytest.mark.parametrize(
    ("release", "served", "holder"),
    [("0.1.0", {"site", "later"}, "istio-system"), ("0.2.0", {"site", "chart", "later"}, "default")],
)
async def test_ingresses_are_served_as_by_the_release_that_stored_them(up, release, served, holder):
    secrets = certificate("cert"), annotated(certificate("istio-system/cert"), "shared-with", "*")
    async with up() as cluster:
        await create(cluster.admin, resources.NAMESPACES, "istio-system")
        for secret in secrets:
            await cluster.admin.create(resources.SECRETS, secret, meta.namespace(secret))
        for site in (ingress(tls="cert"), ingress("chart", by="nginx")):
            await cluster.admin.create(resources.INGRESSES, site, "default")
        if release == "0.1.0":
            await cluster.admin.delete(resources.CONFIGMAPS, bundled.CONFIG_MAP, bundled.NAMESPACE)
        await cluster.api.server.engine.delete_range(DeleteRangeRequest(STAMP))
    async with up() as cluster:
        stored = [await cluster.admin.get(resources.INGRESSES, name, "default") for name in ("site", "chart")]
        stored.append(await cluster.admin.create(resources.INGRESSES, ingress("later", by="nginx"), "default"))
    world = world_of(ingress_class(), *secrets, *stored)
    assert {config.name for config in served_ingresses(world, "")} == served
    assert certificates(world) == {(holder, "cert"): ["a.test"]}


async def test_the_pipelines_system_ends_when_tekton_is_installed(up, monkeypatch):
    monkeypatch.setattr("sextant._cluster.addons.pipelines.controller.DEFINITION_CHECK_SECONDS", 0.01, raising=False)

    async def install_tekton(cluster):
        async with running({"pipelines": Pipelines(cluster.system("pipelines"), PipelinesConfig(webhook_port=0))}):
            with pytest.raises(StatusError, match="steps"):
                await create(cluster.admin, TASKS, "invalid", "default", spec={"steps": []})
            await cluster.admin.create(CUSTOMRESOURCEDEFINITIONS, users_crd(TASKRUNS, "v1"))
            await SystemClock().sleep(40)

    async with up(added=("pipelines",)) as cluster:
        with pytest.raises((ConfigError, ExceptionGroup)) as ended:
            await install_tekton(cluster)
        assert "defined by another controller" in str(next(iter(flatten(ended.value))))


async def test_the_pipelines_system_gives_way_to_tektons_crd_applied_over_its_stored_one(up):
    own = pipelines_definition(TASKRUNS)
    own["metadata"]["labels"]["pipeline.tekton.dev/release"] = "v1.0.0"
    async with up(added=("pipelines",)) as cluster:
        await install_definitions(cluster.admin, [own], "kubectl")
        await create(cluster.admin, TASKRUNS, "for-tekton-to-judge", "default", spec={})
        with pytest.raises(ConfigError, match="defined by another controller"):
            await Pipelines(cluster.system("pipelines"), PipelinesConfig(webhook_port=0)).start(Mock())


async def test_the_pipelines_system_says_once_that_it_may_not_look_for_tekton():
    forbidden = StatusError({"code": 403, "message": "forbidden"})
    clock = Mock(sleep=AsyncMock(), monotonic=Mock(return_value=0.0))
    client = Mock(clock=clock, get=AsyncMock(side_effect=[forbidden, forbidden, users_crd(TASKRUNS, "v1")]))
    logger = Mock()
    with pytest.raises(ConfigError):
        await Pipelines(client, PipelinesConfig())._give_way(logger)
    assert ["forbidden" in call.args[-1] for call in logger.log.call_args_list] == [True]


async def test_the_webhooks_of_a_mesh_that_was_turned_off_are_removed(up, tmp_path):
    async with up() as cluster, mesh_of(cluster, tmp_path, webhook_url="https://127.0.0.1:1"):
        await create(cluster.admin, WEBHOOKS, "mine")
        assert await names(cluster.admin, WEBHOOKS) == ["istio-sidecar-injector", "mine"]
    async with up(without=("mesh",)) as cluster:
        assert await names(cluster.admin, WEBHOOKS) == ["mine"]


async def test_a_crds_pattern_may_name_unicode_scripts(up):
    words = ResourceType("example.com", "v1", "words", "Word")
    crd = users_crd(words, "v1")
    text = {"type": "string", "pattern": r"^\p{Han}+$"}
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"text": text}
    async with up() as cluster:
        await install_definitions(cluster.admin, [crd], "kubectl")
        await create(cluster.admin, words, "han", "default", text="漢字")
        with pytest.raises(StatusError, match="should match"):
            await create(cluster.admin, words, "latin", "default", text="word")


async def test_the_control_planes_node_has_its_role(up):
    async def roles():
        labels = meta.labels(await cluster.admin.get(resources.NODES, "first"))
        return [label for label in labels if label.startswith("node-role.")]

    async with up("bundled-objects", node_name="first") as cluster:
        await create(cluster.admin, resources.NODES, "first")
        await becomes(roles, ["node-role.kubernetes.io/control-plane"])


@pytest.mark.long
async def test_the_storage_class_goes_and_comes_back_but_a_deleted_one_stays_deleted(up):
    for disabled, wanted in (((), ["standard"]), (("local-storage",), []), (("cluster-dns",), ["standard"])):
        async with up(disabled=disabled) as cluster:
            assert await names(cluster.admin, resources.STORAGECLASSES) == wanted
    async with up(disabled=("cluster-dns",)) as cluster:
        await cluster.admin.delete(resources.STORAGECLASSES, "standard")
    async with up() as cluster:
        assert await names(cluster.admin, resources.STORAGECLASSES) == []


async def test_disabled_dns_frees_its_address_for_a_service_that_then_keeps_it(up):
    spec = {"clusterIP": "10.96.0.10", "selector": {"app": "coredns"}, "ports": [{"port": 53, "protocol": "UDP"}]}
    async with up() as cluster:
        assert await find(cluster.admin, SERVICES, *DNS)
    async with up(disabled=("cluster-dns",)) as cluster:
        assert await names(cluster.admin, resources.ENDPOINTSLICES, "kube-system") == []
        await create(cluster.admin, SERVICES, "coredns", "kube-system", spec=spec)
    async with up() as cluster:
        assert await names(cluster.admin, SERVICES, "kube-system") == ["coredns"]
        await cluster.admin.delete(SERVICES, "coredns", "kube-system")
    async with up() as cluster:
        assert await names(cluster.admin, SERVICES, "kube-system") == ["kube-dns"]


async def test_dns_gives_way_to_pods_behind_its_service(up):
    async with up("bundled-objects") as cluster:
        await cluster.admin.patch(SERVICES, DNS[0], {"spec": {"selector": {"k8s-app": "kube-dns"}}}, DNS[1])
        await becomes(lambda: find(cluster.admin, resources.ENDPOINTSLICES, *DNS), None)
    for disabled in ((), ("cluster-dns",)):
        async with up(disabled=disabled) as cluster:
            assert await find(cluster.admin, resources.ENDPOINTSLICES, *DNS) is None
            assert await find(cluster.admin, SERVICES, *DNS)


async def test_the_disabled_ingress_gateway_is_removed_and_comes_back(up):
    pytest.importorskip("envoy")
    backend = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}

    async def gateway(cluster):
        kinds = (resources.INGRESSCLASSES, resources.DEPLOYMENTS, resources.SERVICEACCOUNTS, resources.ROLES, SERVICES)
        return {kind.kind for kind in kinds for name in await names(cluster.admin, kind) if name.startswith("istio")}

    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    everything = {"IngressClass", "Deployment", "ServiceAccount", "Role", "Service"}
    async with up("bundled-objects") as cluster:
        for manager in ("other", "sextant-mesh"):
            await create(cluster.admin, resources.INGRESSES, manager, "default", spec=backend)
            write = {"subresource": "status", "options": WriteOptions(field_manager=manager)}
            await cluster.admin.patch(resources.INGRESSES, manager, {"status": status}, "default", **write)
        await becomes(lambda: gateway(cluster), everything)
    async with up("bundled-objects", disabled=("ingress",)) as cluster:
        assert await gateway(cluster) == set()
        ingresses = (await cluster.admin.list(resources.INGRESSES))["items"]
        assert [ingress["status"] for ingress in ingresses] == [status, {"loadBalancer": {}}]
    async with up("bundled-objects") as cluster:
        await becomes(lambda: gateway(cluster), everything)


async def test_a_joined_node_follows_but_keeps_a_pod_network_that_is_set_up(up, tmp_path, monkeypatch):
    from sextant._cluster.supervision import followed_parts

    worker = Layout(tmp_path / "worker").create()
    save_settings(worker, ClusterSettings(joined="https://192.0.2.1:6443", disabled=("servicelb",)))
    async with up(disabled=("cluster-dns", "pod-network")) as cluster:
        stranger, node = client_for(cluster.api, "nobody"), client_for(cluster.api, "system:node:w", ("system:nodes",))
        assert await followed_parts.sync_disabled_parts(worker, stranger) == ("servicelb",)
        for is_set_up, wanted in ((True, ("cluster-dns",)), (False, ("cluster-dns", "pod-network"))):
            monkeypatch.setattr(followed_parts, "has_pod_network", lambda _layout, is_set_up=is_set_up: is_set_up)
            assert await followed_parts.sync_disabled_parts(worker, node) == wanted == load_settings(worker).disabled


async def balancer(cluster, name="web"):
    """Create a LoadBalancer Service, and wait for its address."""
    node = manifest(resources.NODES, "n")
    node["metadata"]["labels"] = {"sextant.dev/isolation": "full"}
    await cluster.admin.apply(resources.NODES, node, field_manager="test")
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    service = await create(cluster.admin, SERVICES, name, "default", spec=spec)
    await becomes(lambda: addresses(cluster, name), [service["spec"]["clusterIP"]])


async def addresses(cluster, name="web"):
    status = (await cluster.admin.get(SERVICES, name, "default"))["status"]
    return [entry["ip"] for entry in status["loadBalancer"].get("ingress", ())]


async def set_addresses(cluster, name, *ips):
    status = {"status": {"loadBalancer": {"ingress": [{"ip": ip} for ip in ips] or None}}}
    await cluster.admin.patch(SERVICES, name, status, "default", subresource="status")


async def test_the_load_balancer_does_not_set_an_address_again_that_another_has_removed(up):
    async with up("controllers") as cluster:
        await balancer(cluster)
        await set_addresses(cluster, "web")  # as MetalLB does while it has no pool
        await balancer(cluster, "later")
        assert await addresses(cluster) == []

        async def reasons():
            return {event["reason"] for event in (await cluster.admin.list(resources.CORE_EVENTS, "default"))["items"]}

        await becomes(reasons, {"EnsuredLoadBalancer", "BundledPartReplaced"} | await reasons())
    async with up("controllers") as cluster:
        await balancer(cluster, "restarted")
        assert await addresses(cluster) == []
        for kind in ("NodePort", "LoadBalancer"):
            await cluster.admin.patch(SERVICES, "web", {"spec": {"type": kind}}, "default")
        await becomes(lambda: bool_of(addresses(cluster)))


@pytest.mark.long
async def test_the_disabled_load_balancer_takes_back_only_its_own_addresses(up):
    async with up("controllers") as cluster:
        await balancer(cluster)
        await balancer(cluster, "foreign")
        await set_addresses(cluster, "foreign", "192.0.2.7")
    published = {"type": "sextant.dev/Published", "status": "True", "reason": "Published", "message": ""}
    patch = {"status": {"conditions": [published | {"lastTransitionTime": "2026-01-01T00:00:00Z"}]}}
    async with up() as cluster:
        for name in ("web", "foreign"):
            await cluster.admin.patch(SERVICES, name, patch, "default", subresource="status")
    async with up("controllers", disabled=("servicelb",)) as cluster:
        services = (await cluster.admin.list(SERVICES, "default"))["items"]
        assert not any(service["status"].get("conditions") for service in services)
        await create(cluster.admin, resources.NAMESPACES, "worked")
        await becomes(lambda: names(cluster.admin, resources.SERVICEACCOUNTS, "worked"), ["default"])
        assert (await addresses(cluster), await addresses(cluster, "foreign")) == ([], ["192.0.2.7"])
    async with up("controllers") as cluster:
        await becomes(lambda: bool_of(addresses(cluster)))


@pytest.mark.parametrize(("system", "kind"), [("inference", InferenceService), ("policies", AdmissionPolicy)])
async def test_an_add_on_stores_no_crd_and_leaves_a_users_alone(up, system, kind):
    from sextant._shared.kube.client.controller.bundled import BundledOperator

    async def reconcile(_obj, _context):
        """Do nothing."""

    operator, resource = BundledOperator(f"sextant-{system}"), definition_of(kind).resource
    operator.reconciler(kind)(reconcile)
    async with up(added=(system,)) as cluster:
        await operator.install(cluster.system(system))
        assert await names(cluster.admin, resource) == await names(cluster.admin, CUSTOMRESOURCEDEFINITIONS) == []
        users = await cluster.admin.create(CUSTOMRESOURCEDEFINITIONS, users_crd(resource, resource.version))
        await operator.install(cluster.system(system))
        assert (await cluster.admin.get(CUSTOMRESOURCEDEFINITIONS, meta.name(users)))["spec"] == users["spec"]


async def test_a_control_plane_without_a_node_serves_its_workers(up):
    async def reasons():
        return [event["reason"] for event in (await cluster.admin.list(resources.EVENTS, "default"))["items"]]

    backend = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    async with up() as cluster:
        assert await find(cluster.admin, resources.ENDPOINTSLICES, *DNS)
    async with up("bundled-objects", node=False, advertise_address="127.0.0.2") as cluster:
        await cluster.admin.patch(SERVICES, DNS[0], {"spec": {"selector": {"k8s-app": "kube-dns"}}}, DNS[1])
        await create(cluster.admin, resources.INGRESSES, "web", "default", spec=backend)
        await becomes(reasons, ["NoIngressController"])
        await becomes(lambda: names(cluster.admin, resources.ENDPOINTSLICES, "kube-system"), [])

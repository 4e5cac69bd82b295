"""What annotations do to injected pods and to gateways."""

import json
import re

import pytest

from sextant._systems.mesh.inject.capture import InjectionError
from sextant._systems.mesh.inject.gateways import classic_gateway, managed_gateway
from sextant._systems.mesh.inject.pods import InjectionConfig, idle_annotations, inject, inject_manifest
from sextant._systems.mesh.model.ingress import topology
from sextant._systems.mesh.model.sidecar_scope import scope_of
from sextant._systems.mesh.model.workloads import Workload, pod_workload
from sextant._systems.mesh.validation.analyzers import analyze
from tests.support.meshes import obj, settings, world_of


def injected(**options):
    annotations = {f"sidecar.istio.io/{name}": value for name, value in options.items()}
    return inject(
        world_of(), InjectionConfig(), obj("Pod", "containers: [{name: app}]", annotations=annotations), "default"
    )


def test_user_volumes_come_as_a_list_or_by_name():
    spec = injected(userVolume='{"a": {"emptyDir": {}}}', userVolumeMount='[{"name": "a", "mountPath": "/a"}]')["spec"]
    assert spec["volumes"][-1] == {"name": "a", "emptyDir": {}}
    assert spec["initContainers"][-1]["volumeMounts"][-1] == {"name": "a", "mountPath": "/a"}
    with pytest.raises(InjectionError, match="userVolume: Expected `object`"):
        injected(userVolume="[1]")


def test_proxy_configs_add_up_around_the_annotation():
    world = world_of(
        obj("ProxyConfig", "environmentVariables: {A: namespace, B: namespace}"),
        obj("ProxyConfig", "selector: {matchLabels: {a: b}}, environmentVariables: {C: workload}", "own"),
    )
    annotations = {"proxy.istio.io/config": "proxyMetadata: {B: pod, C: pod}"}
    pod = obj("Pod", "containers: [{name: app}]", labels={"a": "b"}, annotations=annotations)
    variables = inject(world, InjectionConfig(), pod, "default")["spec"]["initContainers"][-1]["env"]
    assert [one["value"] for one in variables if len(one["name"]) == 1] == ["namespace", "pod", "workload"]


@pytest.mark.parametrize(
    "key",
    [
        "sidecar.istio.io/bootstrapOverride",
        "sidecar.istio.io/discoveryAddress",
        "sidecar.istio.io/proxyImageType",
        "readiness.status.sidecar.istio.io/applicationPorts",
    ],
)
def test_an_annotation_without_effect_is_named(key):
    pod = injected(logLevel="info")
    pod["metadata"]["annotations"][key] = "mine"
    assert idle_annotations(pod) == [f"annotation {key} is not supported and has no effect"]


def test_a_gateways_annotations_reach_its_pod_and_override_the_mesh():
    annotations = {"proxy.istio.io/config": "gatewayTopology: {numTrustedProxies: 2}"}
    world = world_of(
        obj(
            "KubernetesGateway",
            "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]",
            annotations=annotations,
        )
    )
    template = managed_gateway(world, world.all("KubernetesGateway")[0], InjectionConfig())[1]["spec"]["template"]
    world = world_of(
        obj("Pod", **template["metadata"]), settings("defaultConfig: {gatewayTopology: {numTrustedProxies: 1}}")
    )
    assert topology(world, pod_workload(world, world.all("Pod")[0])).num_trusted_proxies == 2


def test_a_gateways_status_port_declares_its_protocol_as_in_istio():
    world = world_of(
        obj("KubernetesGateway", "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]")
    )
    service = managed_gateway(world, world.all("KubernetesGateway")[0], InjectionConfig())[-1]
    assert [port.get("appProtocol") for port in service["spec"]["ports"]] == ["tcp", None]


def test_the_ingress_gateway_has_the_account_that_policies_for_istio_name():
    deployment = classic_gateway("istio-ingressgateway", "istio-system", "ClusterIP")[-1]
    assert deployment["spec"]["template"]["spec"]["serviceAccountName"] == "istio-ingressgateway-service-account"


def with_annotations(annotations, containers="{name: app}", world=None, **meta):
    pod = obj("Pod", f"containers: [{containers}]", annotations=annotations, **meta)
    return inject(world or world_of(), InjectionConfig(), pod, "default")


def scraping(pod):
    found = {key: value for key, value in pod["metadata"]["annotations"].items() if key.startswith("prometheus.io")}
    script = json.loads(pod["spec"]["initContainers"][-1]["args"][-1])["static_resources"]["listeners"][-1]
    return found, re.findall(r'{"app-metrics-(\d+)","([^"]*)"}', str(script))


MERGED = {"prometheus.io/scrape": "true", "prometheus.io/port": "15020", "prometheus.io/path": "/stats/prometheus"}


@pytest.mark.parametrize(
    ("annotations", "targets"),
    [
        ({}, []),
        ({"prometheus.io/scrape": "true"}, [("80", "/metrics")]),
        ({"prometheus.io.port": "8080", "prometheus.io/path": "own"}, [("8080", "/own")]),
        ({"prometheus.istio.io/scrape-targets": "1:/a, 2"}, [("1", "/a"), ("2", "/metrics")]),
    ],
)
def test_scrape_annotations_are_turned_to_the_proxy(annotations, targets):
    assert scraping(with_annotations(annotations)) == (MERGED, targets)


def test_merging_can_be_declined_and_refuses_the_proxys_own_ports():
    own, off = {"prometheus.io/port": "8080"}, world_of(settings("enablePrometheusMerge: false"))
    assert scraping(with_annotations(own | {"prometheus.istio.io/merge-metrics": "False"})) == (own, [])
    assert scraping(with_annotations(own, world=off)) == (own, [])
    assert scraping(with_annotations({"prometheus.io/scrape": "0"})) == ({"prometheus.io/scrape": "0"}, [])
    for port in ("15000", "http", "70000"):
        with pytest.raises(InjectionError, match=port):
            with_annotations({"prometheus.io/port": port})


def test_a_metrics_path_stays_text():
    ((_, path),) = scraping(with_annotations({"prometheus.io/path": '/"$(POD_NAME)\n]]'}))[1]
    assert re.fullmatch(r"[\w/\\]+", path)


def test_capture_exempts_the_user_that_the_proxy_runs_as():
    own = "{name: app}, {name: istio-proxy, image: auto, securityContext: {runAsUser: %d}}"
    rules = with_annotations({}, own % 1234)["spec"]["initContainers"][0]["command"][1]
    assert set(re.findall(r"skuid (\d+)", rules)) == {"1234"}
    with pytest.raises(InjectionError, match="cannot run as user 0"):
        with_annotations({}, own % 0)


def test_interfaces_can_be_excluded_but_not_all_ports():
    pod = with_annotations({"traffic.sidecar.istio.io/excludeInterfaces": "net1"})
    assert 'prerouting iifname "net1" return' in pod["spec"]["initContainers"][0]["command"][1]
    for name, value in (("InboundPorts", "*"), ("OutboundIPRanges", "*"), ("Interfaces", 'a" accept')):
        with pytest.raises(InjectionError, match=f"exclude{name}"):
            with_annotations({f"traffic.sidecar.istio.io/exclude{name}": value})


def test_a_pods_own_init_container_and_resources_are_merged():
    own = (
        "{name: app}, {name: istio-init, image: mine}, {name: istio-proxy, image: auto, resources: {limits: {cpu: 3}}}"
    )
    init, proxy = with_annotations({}, own)["spec"]["initContainers"]
    assert (init["image"], init["command"][0]) == ("mine", "nft")
    assert proxy["resources"]["limits"] == {"cpu": 3, "memory": "1Gi"}
    assert injected(proxyCPU="4")["spec"]["initContainers"][-1]["resources"] == {"requests": {"cpu": "4"}}


@pytest.mark.parametrize(
    ("kind", "owner", "workload"),
    [("ReplicaSet", "web-5d8f", "web"), ("Job", "nightly-29381234", "nightly"), ("StatefulSet", "db", "db")],
)
def test_a_pod_without_name_labels_is_named_after_its_controller(kind, owner, workload):
    owners = [{"kind": kind, "name": owner, "controller": True}]
    pod = with_annotations({}, generateName=f"{owner}-", ownerReferences=owners, labels={"pod-template-hash": "5d8f"})
    assert pod["metadata"]["labels"]["service.istio.io/canonical-name"] == workload
    world = world_of(pod)
    assert pod_workload(world, world.all("Pod")[0]).peer.workload == workload


def test_the_items_of_a_list_are_injected():
    listed = {"kind": "List", "items": [obj("Pod", "containers: [{name: app}]")]}
    assert inject_manifest(world_of(), InjectionConfig(), listed, "default")["items"][0]["spec"]["initContainers"]


def test_workloads_with_metrics_and_traces_share_their_outbound_configuration():
    world = world_of(settings("extensionProviders: [{name: t, opentelemetry: {service: c.test, port: 1}}]"))
    first, second = (
        Workload(label_items=frozenset({("app", name)}), owner=name, reports_metrics=True, is_injected=True)
        for name in "ab"
    )
    assert scope_of(world, first) == scope_of(world, second)


def test_a_peer_attribute_that_cannot_be_reported_is_a_finding():
    tags = "a: {value: downstream_peer.workload}, b: {value: \"upstream_peer.labels['team'].value\"}"
    world = world_of(obj("Telemetry", f"metrics: [{{overrides: [{{tagOverrides: {{{tags}}}}}]}}]"))
    (finding,) = [finding for _, finding in analyze(world) if finding.name == "SchemaWarning"]
    assert "tagOverrides.b.value is not supported" in finding.message


def test_a_key_of_the_proxy_config_annotation_without_effect_is_named():
    config = "{concurrency: 1, holdApplicationUntilProxyStarts: true, tracing: {sampling: 100}, drainDuration: 9s}"
    pod = obj("Pod", "containers: [{name: app}]", annotations={"proxy.istio.io/config": config})
    assert idle_annotations(inject(world_of(), InjectionConfig(), pod, "default")) == [
        f"{key} in annotation proxy.istio.io/config is not supported and has no effect"
        for key in ("tracing", "drainDuration")
    ]


def test_a_pod_that_asks_for_a_protection_which_is_not_applied_is_refused():
    annotations = {"proxy.istio.io/config": "proxyHeaders: {server: {disabled: true}}"}
    with pytest.raises(InjectionError, match="proxyHeaders is not supported"):
        inject(
            world_of(), InjectionConfig(), obj("Pod", "containers: [{name: app}]", annotations=annotations), "default"
        )

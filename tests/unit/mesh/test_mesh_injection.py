"""What annotations do to injected pods and to gateways."""

import pytest

from sextant.mesh.inject.capture import InjectionError
from sextant.mesh.inject.gateways import classic_gateway, managed_gateway
from sextant.mesh.inject.pods import InjectionConfig, idle_annotations, inject
from sextant.mesh.model.ingress import topology
from sextant.mesh.model.workloads import pod_workload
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


def test_an_annotation_without_effect_is_named():
    assert idle_annotations(injected(bootstrapOverride="mine", logLevel="info")) == [
        "annotation sidecar.istio.io/bootstrapOverride is not supported and has no effect"
    ]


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


def test_the_ingress_gateway_has_the_account_that_policies_for_istio_name():
    deployment = classic_gateway("istio-ingressgateway", "istio-system", "ClusterIP")[-1]
    assert deployment["spec"]["template"]["spec"]["serviceAccountName"] == "istio-ingressgateway-service-account"

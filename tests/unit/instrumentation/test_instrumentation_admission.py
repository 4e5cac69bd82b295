"""The operator's ``inject-LANGUAGE`` annotations, and how their variables reach the container."""

from types import SimpleNamespace

import pytest

from sextant._cluster.addons.instrumentation.distributions import ANNOTATION_PREFIX, JAVA, NODEJS, PYTHON
from sextant._cluster.bundled.services import COLLECTOR
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client import resources as r
from sextant._systems.containers.runtime.spec.oci_spec import environment
from sextant._systems.kubernetes.node.pod.environment import expand
from sextant._tools.project.builds.instrumenting import _WEBHOOKS
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

STARTUP = "/otel-auto-instrumentation-python/startup"
REQUIRE = "--require /otel-auto-instrumentation-nodejs/autoinstrumentation.js"
AGENT = "-javaagent:/otel-auto-instrumentation-java-web/javaagent.jar"


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        await client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        await COLLECTOR.point_at(client, "10.88.0.1")
        yield client


async def admit(client, annotations, *containers, **spec):
    spec = {"containers": [{"image": "a:1", "name": "web", **one} for one in containers or [{}]], **spec}
    pod = {"metadata": {"generateName": "p-", "annotations": annotations}, "spec": spec}
    return (await client.create(r.PODS, pod, "default"))["spec"]


def images(spec):
    """The image volumes of each container."""
    references = {one["name"]: one["image"]["reference"] for one in spec["volumes"] if "image" in one}
    return [
        [references[m["name"]] for m in one["volumeMounts"] if m["name"] in references] for one in spec["containers"]
    ]


def in_container(container, of_image=(), env_from=()):
    """A container's variables, after the node agent and the runtime."""
    values = dict(env_from)
    for variable in container["env"]:
        values[variable["name"]] = expand(variable.get("value", ""), values)
    config = {"envs": [{"key": key, "value": value} for key, value in values.items()]}
    lines = environment(SimpleNamespace(config=config, hostname="", image_process={"Env": list(of_image)}))
    return dict(line.split("=", 1) for line in lines)


async def test_the_variable_keeps_the_value_of_the_container_or_else_of_its_image(client):
    for distribution, alone, merged in (
        (PYTHON, STARTUP, f"{STARTUP}:{{}}"),
        (NODEJS, REQUIRE, f"{{}} {REQUIRE}"),
        (JAVA, AGENT, f"{{}} {AGENT}"),
    ):
        name, annotations = distribution.variable, {distribution.annotation: "True"}
        spec = await admit(client, annotations)
        assert images(spec) == [[distribution.image]]
        (plain,) = spec["containers"]
        variables = in_container(plain)
        assert (variables[name], variables["OTEL_SERVICE_NAME"]) == (alone, "web")
        assert not any(key.startswith("SEXTANT") for key in variables)
        assert in_container(plain, [f"{name}=image"])[name] == merged.format("image")
        assert in_container(plain, [f"{name}=image"], {name: "map"})[name] == merged.format("map")
        own = [{"name": name, "value": "own"}, {"name": "OTEL_METRICS_EXPORTER", "value": "none"}]
        variables = in_container((await admit(client, annotations, {"env": own}))["containers"][0], [f"{name}=image"])
        assert (variables[name], variables["OTEL_METRICS_EXPORTER"]) == (merged.format("own"), "none")


async def test_a_variable_with_value_from_leaves_the_container_alone(client):
    env = [{"name": "PYTHONPATH", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "b"}}}]
    spec = await admit(client, {PYTHON.annotation: "true"}, {"env": env})
    assert (spec["containers"][0]["env"], images(spec)) == (env, [[]])


async def test_each_language_has_its_containers_and_a_copy_of_the_pod_is_not_instrumented_twice(client):
    annotations = {PYTHON.annotation: "true", f"{ANNOTATION_PREFIX}python-container-names": "a,c,a"}
    annotations |= {JAVA.annotation: "true", f"{ANNOTATION_PREFIX}java-container-names": "b"}
    spec = await admit(client, annotations, *({"name": name} for name in "abcd"))
    assert images(spec) == [[PYTHON.image], [JAVA.image], [PYTHON.image], []]
    again = await admit(client, annotations, *spec["containers"], volumes=spec["volumes"])
    assert (again["containers"], again["volumes"]) == (spec["containers"], spec["volumes"])


async def test_a_pod_overrides_its_namespace_but_true_yields_to_a_name(client):
    for of_namespace, of_pod, expected in (
        ("true", "", True),
        ("true", "false", False),
        ("false", "true", True),
        ("true", "mine", False),
        ("theirs", "true", False),
    ):
        await client.patch(r.NAMESPACES, "default", {"metadata": {"annotations": {NODEJS.annotation: of_namespace}}})
        assert images(await admit(client, {NODEJS.annotation: of_pod})) == [[NODEJS.image] * expected]


async def test_the_restricted_standard_admits_an_instrumented_pod(client):
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await client.patch(r.NAMESPACES, "default", {"metadata": {"labels": labels}})
    context = {"runAsNonRoot": True, "allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    context |= {"seccompProfile": {"type": "RuntimeDefault"}}
    spec = await admit(client, {PYTHON.annotation: "true"}, {"securityContext": context})
    assert images(spec) == [[PYTHON.image]]


async def test_java_is_marked_as_injected_and_an_own_sdk_is_not(client):
    own = {"name": "OTEL_RESOURCE_ATTRIBUTES", "value": "team=a"}
    for annotation, marks in ((JAVA.annotation, 1), (PYTHON.annotation, 0), (f"{ANNOTATION_PREFIX}inject-sdk", 0)):
        (container,) = (await admit(client, {annotation: "true"}, {"env": [own]}))["containers"]
        pairs = in_container(container)[own["name"]].split(",")
        assert (pairs[0], pairs.count("sextant.injected=true")) == ("team=a", marks)
    unmarkable = {"name": own["name"], "valueFrom": {"configMapKeyRef": {"name": "a", "key": "b"}}}
    assert images(await admit(client, {JAVA.annotation: "true"}, {"env": [unmarkable]})) == [[]]


async def test_the_service_has_its_images_version_and_an_empty_annotation_is_ignored(client):
    annotations = {PYTHON.annotation: "true", "resource.opentelemetry.io/service.name": ""}
    digest = f"sha256:{'0' * 64}"
    for image, version in (
        ("a:1", "1"),
        ("host:5000/a", None),
        (f"a@{digest}", digest),
        (f"a:1@{digest}", f"1@{digest}"),
    ):
        variables = in_container((await admit(client, annotations, {"image": image}))["containers"][0])
        attributes = dict(pair.split("=") for pair in variables["OTEL_RESOURCE_ATTRIBUTES"].split(","))
        assert (variables["OTEL_SERVICE_NAME"], attributes.get("service.version")) == ("web", version)


async def test_only_the_operators_webhook_turns_the_injection_off(client):
    async def injected():
        return images(await admit(client, {PYTHON.annotation: "true"}))

    async def created():
        with suppress_status(404):  # until the kind is served
            return bool(await client.create(kind, {"metadata": {"name": "any"}}, "default"))

    kind = r.ResourceType("opentelemetry.io", "v1alpha1", "instrumentations", "Instrumentation")
    version = {"name": "v1alpha1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "instrumentations", "kind": "Instrumentation"}
    spec = {"group": "opentelemetry.io", "scope": "Namespaced", "names": names, "versions": [version]}
    await client.create(
        r.CUSTOMRESOURCEDEFINITIONS, {"metadata": {"name": "instrumentations.opentelemetry.io"}, "spec": spec}
    )
    await becomes(created, True)
    assert await injected() == [[PYTHON.image]]

    common = {"sideEffects": "None", "admissionReviewVersions": ["v1"], "failurePolicy": "Ignore"}
    common["clientConfig"] = {"service": {"name": "absent", "namespace": "default"}}
    rule = {"apiVersions": ["*"], "operations": ["CREATE"]}
    hooks = [
        common | {"name": f"m{plural}.kb.io", "rules": [rule | {"apiGroups": [group], "resources": [plural]}]}
        for group, plural in (("opentelemetry.io", "instrumentations"), ("", "pods"))
    ]
    await client.create(_WEBHOOKS, {"metadata": {"name": "operator"}, "webhooks": hooks})
    await becomes(injected, [[]])


async def test_a_pod_that_may_land_on_another_runtime_gets_no_image_that_it_cannot_pull(client):
    for name in ("sextant", "containerd"):
        status = {"nodeInfo": {"containerRuntimeVersion": f"{name}://2"}}
        await client.create(r.NODES, {"metadata": {"name": name, "labels": {"runtime": name}}, "status": status})
    annotations = {PYTHON.annotation: "true"}
    for place in ({}, {"nodeName": "containerd"}):
        assert images(await admit(client, annotations, **place)) == [[]]
    for place in ({"nodeName": "sextant"}, {"nodeSelector": {"runtime": "sextant"}}):
        assert images(await admit(client, annotations, **place)) == [[PYTHON.image]]

    terms = [{"matchExpressions": [{"key": "runtime", "operator": "In", "values": ["sextant"]}]}]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    assert images(await admit(client, annotations, affinity=affinity)) == [[PYTHON.image]]
    await client.patch(r.NODES, "containerd", {"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}})
    assert images(await admit(client, annotations)) == [[PYTHON.image]]
    assert images(await admit(client, annotations, tolerations=[{"key": "gpu", "operator": "Exists"}])) == [[]]

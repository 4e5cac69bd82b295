"""Admission rule for the OpenTelemetry Operator's annotations: ``inject-sdk``, and those of Python, Node.js and Java.

The ``OTEL_*`` variables point at the cluster's bundled collector. Variables that a container sets itself are kept.
Where the real operator has its webhook and an Instrumentation object, the rule does nothing.
"""

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from sextant._cluster.addons.instrumentation.distributions import ANNOTATION_PREFIX, DISTRIBUTIONS
from sextant._cluster.addons.instrumentation.injection import RESOURCE_ATTRIBUTES, instrument
from sextant._cluster.addons.instrumentation.obstacles import foreign_node, has_operator_webhook
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.admission import Objects, Review, admission_rule

INJECT_SDK = "instrumentation.opentelemetry.io/inject-sdk"
COLLECTOR_NAMESPACE = "kube-system"
COLLECTOR_SERVICE = "otel-collector"
CONTAINER_NAMES = (
    "instrumentation.opentelemetry.io/sdk-container-names",
    "instrumentation.opentelemetry.io/container-names",
)
_DISTRIBUTIONS = {distribution.annotation: distribution for distribution in DISTRIBUTIONS}
_OPERATOR_ONLY = tuple(f"{ANNOTATION_PREFIX}inject-{name}" for name in ("dotnet", "go", "apache-httpd", "nginx"))
INJECT_ANNOTATIONS = (*_DISTRIBUTIONS, *_OPERATOR_ONLY, INJECT_SDK)
_RESOURCE_PREFIX = "resource.opentelemetry.io/"
_DOWNWARD_API = {
    "OTEL_RESOURCE_ATTRIBUTES_POD_NAME": "metadata.name",
    "OTEL_RESOURCE_ATTRIBUTES_POD_UID": "metadata.uid",
    "OTEL_RESOURCE_ATTRIBUTES_NODE_NAME": "spec.nodeName",
}


async def _is_annotated(pod: JSONObject, namespace: str, objects: Objects) -> bool:
    owner = await objects.find("", "namespaces", "", namespace)
    return any(key in meta.annotations(obj) for obj in (pod, owner) if obj for key in INJECT_ANNOTATIONS)


@admission_rule("pods", name="otel-sdk", operations=("CREATE",), mutating=True, when=_is_annotated)
async def inject_sdk(review: Review[Any]) -> None:
    """Configure and instrument a pod's containers, as its annotations or its namespace's ask."""
    namespace = await review.objects.find("", "namespaces", "", review.namespace)
    annotations = _effective(meta.annotations(namespace or {"metadata": {}}), meta.annotations(review.object))
    requested = [key for key in INJECT_ANNOTATIONS if annotations.get(key, "false").lower() != "false"]
    if not requested or await _has_operator(review.objects):
        return
    has_collector = await review.objects.find("", "services", COLLECTOR_NAMESPACE, COLLECTOR_SERVICE) is not None
    workloads = await _cron_job(review) | _workloads(review.object)
    foreign = foreign_node(review.object, await review.objects.list("", "nodes"))
    for key in requested:
        if (choice := annotations[key].lower()) != "true":
            review.warn(f'{key}: there is no Instrumentation {choice!r}; "true" selects the bundled collector')
        elif not has_collector:
            review.warn(f"{key} has no effect: the cluster runs without its telemetry system")
        elif key != INJECT_SDK and key not in _DISTRIBUTIONS:
            review.warn(f"{key} has no effect: it needs the OpenTelemetry Operator")
        elif key != INJECT_SDK and foreign:
            review.warn(f"{key} has no effect: node {foreign} has another runtime; avoid it with a nodeSelector")
        else:
            for container in _chosen_containers(review, key, annotations):
                name = container.get("name", "")
                if key != INJECT_SDK and (obstacle := instrument(review.object, container, _DISTRIBUTIONS[key])):
                    review.warn(f"{key}: the container {name} is not instrumented: {obstacle}")
                else:
                    attributes = _resource_attributes(review.object, review.namespace, name, workloads)
                    _configure(container, _service_version(container.get("image", "")) | attributes)


async def _has_operator(objects: Objects) -> bool:
    webhooks = await objects.list("admissionregistration.k8s.io", "mutatingwebhookconfigurations")
    return has_operator_webhook(webhooks) and bool(await objects.list("opentelemetry.io", "instrumentations"))


def _effective(of_namespace: Mapping[str, str], of_pod: Mapping[str, str]) -> dict[str, str]:
    """Merge annotations as the operator does. The pod's count, but "true" yields to an Instrumentation's name."""
    merged = {key: value for key, value in of_namespace.items() if value}
    for key, value in of_pod.items():
        if value and (value.lower() != "true" or merged.get(key, "false").lower() == "false"):
            merged[key] = value
    return merged


def _chosen_containers(review: Review[Any], key: str, annotations: Mapping[str, str]) -> list[JSONObject]:
    """Return the containers that the annotation ``key`` applies to: those that are listed, or else the first."""
    spec = review.object.get("spec") or {}
    containers: list[JSONObject] = spec.get("containers") or []
    listed = ",".join(annotations[one] for one in (CONTAINER_NAMES[1], container_names_key(key)) if one in annotations)
    if not listed:
        return containers[:1]
    by_name = {container.get("name"): container for container in (*(spec.get("initContainers") or ()), *containers)}
    names = dict.fromkeys(name.strip() for name in listed.split(","))
    if unknown := [name for name in names if name not in by_name]:
        review.warn(f"{key}: the pod has no container {', '.join(unknown)}")
    return [by_name[name] for name in names if name in by_name]


def container_names_key(inject_key: str) -> str:
    """Return the annotation that lists the containers for one ``inject-LANGUAGE`` annotation."""
    return f"{inject_key.replace('/inject-', '/')}-container-names"


def _configure(container: JSONObject, attributes: dict[str, str]) -> None:
    variables: list[JSONObject] = container.get("env") or []
    present = {variable.get("name"): variable for variable in variables}
    values = {"OTEL_SERVICE_NAME": attributes.pop("service.name")}
    if "OTEL_EXPORTER_OTLP_ENDPOINT" not in present:
        protocol = present.get("OTEL_EXPORTER_OTLP_PROTOCOL", {}).get("value") or "http/protobuf"
        port = 4317 if protocol == "grpc" else 4318
        values["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://{COLLECTOR_SERVICE}.{COLLECTOR_NAMESPACE}.svc:{port}"
        values["OTEL_EXPORTER_OTLP_PROTOCOL"] = protocol
    added: list[JSONObject] = [{"name": name, "value": value} for name, value in values.items()]
    added += [
        {"name": name, "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": path}}}
        for name, path in _DOWNWARD_API.items()
    ]
    variables += [variable for variable in added if variable["name"] not in present]
    own = present.get(RESOURCE_ATTRIBUTES, {})
    if "valueFrom" not in own:
        pairs = [pair for pair in (own.get("value") or "").split(",") if pair.strip()]
        keys = {pair.partition("=")[0].strip() for pair in pairs}
        pairs += [f"{key}={value}" for key, value in sorted(attributes.items()) if key not in keys]
        # last in the list, because it refers to the variables before it
        variables = [variable for variable in variables if variable is not own]
        variables.append({"name": RESOURCE_ATTRIBUTES, "value": ",".join(pairs)})
    container["env"] = variables


def _resource_attributes(pod: JSONObject, namespace: str, container: str, workloads: dict[str, str]) -> dict[str, str]:
    """Return the resource attributes by OpenTelemetry's conventions for Kubernetes."""
    name = "$(OTEL_RESOURCE_ATTRIBUTES_POD_NAME)"
    fixed_name = None if pod["metadata"].get("generateName") else pod["metadata"].get("name")
    chosen = {
        key.removeprefix(_RESOURCE_PREFIX): value if key.endswith("/service.name") else quote(value, safe="")
        for key, value in meta.annotations(pod).items()
        if key.startswith(_RESOURCE_PREFIX) and value
    }
    return {
        "service.name": next(iter(workloads.values()), fixed_name or container),
        "service.namespace": namespace,
        "service.instance.id": f"{namespace}.{name}.{container}",
        "k8s.namespace.name": namespace,
        "k8s.container.name": container,
        "k8s.pod.name": name,
        "k8s.pod.uid": "$(OTEL_RESOURCE_ATTRIBUTES_POD_UID)",
        "k8s.node.name": "$(OTEL_RESOURCE_ATTRIBUTES_NODE_NAME)",
        **workloads,
        **chosen,
    }


def _service_version(image: str) -> dict[str, str]:
    """Return ``service.version`` as the operator derives it: the image's tag, its digest, or ``TAG@DIGEST``."""
    name, _, digest = image.partition("@")
    version = "@".join(filter(None, (name.rpartition("/")[2].partition(":")[2], digest)))
    return {"service.version": quote(version, safe="@:")} if version else {}


async def _cron_job(review: Review[Any]) -> dict[str, str]:
    """Return ``k8s.cronjob.name`` for the pod of a CronJob, whose Jobs have a new name for each run."""
    name = _workloads(review.object).get("k8s.job.name")
    job = await review.objects.find("batch", "jobs", review.namespace, name) if name else None
    owners = (job["metadata"].get("ownerReferences") or ()) if job else ()
    return next(({"k8s.cronjob.name": owner["name"]} for owner in owners if owner["kind"] == "CronJob"), {})


def _workloads(pod: JSONObject) -> dict[str, str]:
    """Return OpenTelemetry attributes such as ``k8s.deployment.name`` for a pod's owners, the outermost first."""
    found = {}
    for owner in pod["metadata"].get("ownerReferences") or ():
        kind, name = owner.get("kind", "").lower(), owner.get("name", "")
        suffix = f"-{meta.labels(pod).get('pod-template-hash')}"
        if kind == "replicaset" and name.endswith(suffix):
            found["k8s.deployment.name"] = name.removesuffix(suffix)
        if kind in ("replicaset", "statefulset", "daemonset", "job"):
            found[f"k8s.{kind}.name"] = name
    return found

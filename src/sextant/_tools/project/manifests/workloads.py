"""Adapting manifests to the images that were built, and generating those that a project lacks. No I/O."""

import hashlib
from collections.abc import Collection, Iterator, Sequence

import orjson

from sextant._cluster.addons.instrumentation.admission import CONTAINER_NAMES, INJECT_SDK
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import projects
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, listed_names
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.project import resource_name

PROJECT_LABEL = projects.PROJECT_LABEL
REVISION_ANNOTATION = projects.REVISION_ANNOTATION
SYNC_ANNOTATION = projects.SYNC_ANNOTATION
"""The prefix of a per-container pod template annotation that enables file sync.

Its value names the source folder and has a token that identifies the build.
"""
HOME_LABEL = projects.HOME_LABEL
ANY_PORT_ANNOTATION = "sextant.dev/any-port"
"""Marks the LoadBalancer of a Compose port that names no port of the machine."""
PULLED_ANNOTATION = "sextant.dev/pulled"
"""Marks a workload that keeps its image even if a built one has the same name."""
PORTS_LEFT_OUT = "ports at localhost are left out: add an Ingress or a LoadBalancer for what others shall reach"
PUBLISHES_ANNOTATION = projects.PUBLISHES_ANNOTATION
SERVERS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet")
"""The kinds whose pods keep running."""

_UNPROBED_READY_SECONDS = 2


def containers_of(obj: JSONObject) -> list[JSONObject]:
    """Return a workload's containers, then its init containers."""
    spec = (pod_template(obj) or {}).get("spec", {})
    lists = [spec.get("containers") or [], spec.get("initContainers") or []]
    if not all(isinstance(items, list) and all(isinstance(item, dict) for item in items) for items in lists):
        raise DevError(f"{describe(obj)}: containers must be a list of objects")
    return [*lists[0], *lists[1]]


def describe(obj: JSONObject) -> str:
    return f"{obj['kind'].lower()}/{obj['metadata']['name']}"


def image_name(container: JSONObject) -> str:
    """Return the last component of the image's repository: ``shop`` for ``ghcr.io/acme/shop:1``."""
    return resource_name(str(container.get("image", "")).partition("@")[0].rpartition("/")[2].partition(":")[0])


def users_of(name: str, objects: Sequence[JSONObject]) -> list[tuple[JSONObject, JSONObject]]:
    """Return the (workload, container) pairs that should run the image built from the source ``name``.

    Containers are matched by image name. If none matches, the first container of the workload called ``name`` is used.
    """
    eligible = (obj for obj in objects if PULLED_ANNOTATION not in (obj["metadata"].get("annotations") or {}))
    pairs = [(obj, container) for obj in eligible for container in containers_of(obj)]
    by_image = [(obj, container) for obj, container in pairs if image_name(container) == name]
    return by_image or [(obj, container) for obj, container in pairs if obj["metadata"]["name"] == name][:1]


def generate_workload(name: str, port: int | None) -> list[JSONObject]:
    """Return a Deployment of the image ``name``, and its Service if the port is known."""
    container: JSONObject = {"name": name, "image": name}
    if port:
        container["ports"] = [{"containerPort": port}]
        container["readinessProbe"] = {"tcpSocket": {"port": port}, "periodSeconds": 1, "failureThreshold": 10}
    selector = {"app.kubernetes.io/name": name}
    # Service links would set REDIS_PORT=tcp://..., which applications written for Compose take for a number.
    pod = {"containers": [container], "terminationGracePeriodSeconds": 2, "enableServiceLinks": False}
    spec = {"selector": {"matchLabels": selector}, "template": {"metadata": {"labels": dict(selector)}, "spec": pod}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
    return [deployment, *([service(name, selector, port, port)] if port else [])]


def service(name: str, selector: JSONObject, port: int, target_port: int | str) -> JSONObject:
    spec = {"selector": dict(selector), "ports": [{"port": port, "targetPort": target_port}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def publishes_at_localhost(obj: JSONObject) -> bool:
    """Whether ``obj`` is the LoadBalancer of a Compose service's port, which only the local cluster may get."""
    return PUBLISHES_ANNOTATION in (obj["metadata"].get("annotations") or {})


def names_its_port(obj: JSONObject) -> bool:
    """Whether ``obj`` is such a LoadBalancer, and the Compose file gives it a port of the machine."""
    return publishes_at_localhost(obj) and ANY_PORT_ANNOTATION not in obj["metadata"]["annotations"]


def use_image(obj: JSONObject, container: JSONObject, image: str, node: str) -> None:
    """Set ``image`` on a container of the workload ``obj``, and enable OpenTelemetry SDK injection.

    If ``node`` is given, the pod is pinned to it, as only that node has the image.
    """
    template = pod_template(obj) or {}
    container |= {"image": image, "imagePullPolicy": "IfNotPresent"}
    section(template, "metadata", "annotations").setdefault(INJECT_SDK, "true")
    if node:
        pin(obj, node)
    if obj["kind"] in SERVERS and not any("readinessProbe" in other for other in containers_of(obj)):
        # Without a probe, a pod that crashes at once is ready for long enough to replace the good one.
        obj["spec"].setdefault("minReadySeconds", _UNPROBED_READY_SECONDS)


def keep_files(workload: JSONObject, container: JSONObject) -> None:
    """Ask the node to keep what a container writes when it is restarted."""
    template = pod_template(workload) or {}
    names = {*listed_names(template, KEEP_FILES), str(container.get("name"))}
    section(template, "metadata", "annotations")[KEEP_FILES] = ",".join(sorted(names))


def pin(workload: JSONObject, node: str) -> None:
    """Let a workload's pods run only on ``node``."""
    section(pod_template(workload) or {}, "spec", "nodeSelector")["kubernetes.io/hostname"] = node


def choose_sdk_containers(built: Sequence[tuple[JSONObject, JSONObject]]) -> None:
    """Direct SDK injection to the ``built`` (workload, container) pairs; by default it goes to a pod's first container.

    A workload that names its containers for injection is left alone.
    """
    for obj, _ in built:
        names = [str(container.get("name")) for owner, container in built if owner is obj]
        annotations = section(pod_template(obj) or {}, "metadata", "annotations")
        if names != [containers_of(obj)[0].get("name")] and annotations.keys().isdisjoint(CONTAINER_NAMES):
            annotations[CONTAINER_NAMES[0]] = ",".join(names)


def keeps_running(obj: JSONObject, container: JSONObject) -> bool:
    """Whether a container is long-running: it is not an init container and does not belong to a Job."""
    return obj["kind"] in SERVERS and any(other is container for other in obj["spec"]["template"]["spec"]["containers"])


def literal(text: str) -> str:
    """Escape a container's argument or variable, in which Kubernetes would expand ``$(NAME)``."""
    return text.replace("$", "$$")


def mark_objects(objects: Sequence[JSONObject], project: str) -> None:
    """Label objects and their pods with the ``project`` name.

    Each pod template also gets a revision annotation: a hash of it and of the ConfigMaps and Secrets that it refers to.
    """
    configuration = [obj for obj in objects if obj["kind"] in ("ConfigMap", "Secret")]
    for obj in objects:
        section(obj, "metadata", "labels")[PROJECT_LABEL] = project
    for obj in objects:
        if template := pod_template(obj):
            section(template, "metadata", "labels")[PROJECT_LABEL] = project
            words = set(_strings(template["spec"]))
            named = [config for config in configuration if config["metadata"]["name"] in words]
            revision = hashlib.sha256(orjson.dumps([template, named], option=orjson.OPT_SORT_KEYS)).hexdigest()
            section(template, "metadata", "annotations")[REVISION_ANNOTATION] = revision[:16]


def confine_services(objects: Sequence[JSONObject], own: Collection[str], label: str, project: str) -> None:
    """Make the generated Services select only pods of the ``project``, which get the ``label``.

    Those in ``own``, named as ``service/db``, are the user's.
    """
    services = [obj for obj in objects if obj["kind"] == "Service" and describe(obj) not in own]
    for template in filter(None, map(pod_template, objects)):
        labels = (template.get("metadata") or {}).get("labels") or {}
        for selector in (obj["spec"]["selector"] for obj in services):
            if all(labels.get(key) == value for key, value in selector.items() if key != label):
                selector[label] = section(template, "metadata", "labels").setdefault(label, project)


def confine_deployments(objects: Sequence[JSONObject], own: Collection[str], project: str) -> None:
    """Make the generated Deployments select only pods of the ``project``, for ``logs`` and ``exec``."""
    for obj in (obj for obj in objects if obj["kind"] == "Deployment" and describe(obj) not in own):
        selector = obj["spec"]["selector"]
        selector["matchLabels"] = selector["matchLabels"] | {PROJECT_LABEL: project}


def section(document: JSONObject, *path: str) -> JSONObject:
    """Return the mapping at ``path``, creating it where it is absent or null."""
    for key in path:
        # A copy, as a YAML alias can make the labels and the selector one object.
        document[key] = dict(document.get(key) or {}) if key in ("labels", "annotations") else document.get(key) or {}
        document = document[key]
    return document


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _strings(item)

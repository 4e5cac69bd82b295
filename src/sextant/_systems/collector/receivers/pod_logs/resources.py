"""The resource attributes of a container's output."""

from typing import Final

from sextant._systems.collector.processors.k8s_attributes.owners import Object, cronjob_name, deployment_name, owner
from sextant._systems.collector.receivers.pod_logs.streams import Run

_OWNERS: Final = ("ReplicaSet", "StatefulSet", "DaemonSet", "Job")
_SERVICE_NAMES: Final = ("deployment", "replicaset", "statefulset", "daemonset", "cronjob", "job", "pod")
_SERVICE_ANNOTATION: Final = "resource.opentelemetry.io/service.name"
_DEFAULT_CONTAINER: Final = "kubectl.kubernetes.io/default-container"
_DOCKER_ENGINE: Final = "sextant-docker"
_PROJECT_LABEL: Final = "sextant.dev/project"
_ONE_OFF_LABEL: Final = "sextant.dev/one-off"
_MAX_NAME: Final = 253


def resource_of(run: Run, pod: Object | None) -> dict[str, str]:
    """Return the attributes of a run. Its identity comes from the kubelet; a pod chooses only its service's name."""
    resource = {
        "k8s.namespace.name": run.namespace,
        "k8s.pod.name": run.pod,
        "k8s.pod.uid": run.uid,
        "k8s.container.name": run.container,
        "k8s.container.restart_count": str(run.restart),
    }
    if pod is None:
        return resource | {"service.name": run.pod}
    resource |= _workloads(pod) | {"k8s.node.name": pod["spec"].get("nodeName") or ""}
    annotations, containers = pod["metadata"].get("annotations") or {}, pod["spec"]["containers"]
    variables = {
        variable["name"]: variable.get("value") or ""
        for container in containers
        if container["name"] == run.container
        for variable in container.get("env") or ()
    }
    declared = variables.get("OTEL_SERVICE_NAME") or annotations.get(_SERVICE_ANNOTATION) or ""
    workload = next(resource[key] for kind in _SERVICE_NAMES if (key := f"k8s.{kind}.name") in resource)
    if pod["spec"].get("schedulerName") == _DOCKER_ENGINE:  # each run has a new pod, whose container keeps its name
        workload = containers[0]["name"]
        labels = pod["metadata"].get("labels") or {}
        if _PROJECT_LABEL in labels and _ONE_OFF_LABEL not in labels:
            resource["sextant.compose.service"] = workload
    resource["service.name"] = declared[:_MAX_NAME] if declared and "$(" not in declared else workload
    if run.container == (annotations.get(_DEFAULT_CONTAINER) or containers[0]["name"]):
        resource["k8s.container.default"] = "true"
    return resource


def _workloads(pod: Object) -> dict[str, str]:
    names = {kind.lower(): reference["name"] for kind in _OWNERS if (reference := owner(pod, kind))}
    if "replicaset" in names:
        names["deployment"] = deployment_name(names["replicaset"], pod)
    if "job" in names:
        names["cronjob"] = cronjob_name(names["job"], pod)
    return {f"k8s.{kind}.name": name for kind, name in names.items() if name}

"""Converts the state of Kubernetes objects to metrics."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._systems.collector.cluster import Quantity
from sextant._systems.collector.processors.k8s_attributes.containers import image_parts, plain_id
from sextant._systems.collector.receivers.k8s_cluster.config import CATALOG, K8sClusterConfig
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import Catalog, MetricDefinition

type Object = Mapping[str, Any]

_WORD_BOUNDARY: Final = re.compile(
    r"[ .-]|(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])|(?<=[A-Za-z])(?=[0-9])|(?<=[0-9])(?=[A-Za-z])"
)
_PHASES: Final = {"Pending": 1, "Running": 2, "Succeeded": 3, "Failed": 4}
_CONTAINER_REASONS: Final = (
    *("ContainerCreating", "CrashLoopBackOff", "CreateContainerConfigError", "ErrImagePull", "ImagePullBackOff"),
    *("OOMKilled", "Completed", "Error", "ContainerCannotRun"),
)
_REASONS: Final = {"Evicted": 1, "NodeAffinity": 2, "NodeLost": 3, "Shutdown": 4, "UnexpectedAdmissionError": 5}
_CONDITIONS: Final = {"True": 1, "False": 0}
_RESOURCES: Final = {
    "cpu": "cpu",
    "memory": "memory",
    "storage": "storage",
    "ephemeral-storage": "ephemeralstorage",
}
_COUNTS: Final[Mapping[str, Mapping[str, str]]] = {
    "deployments": {"k8s.deployment.desired": "spec.replicas", "k8s.deployment.available": "status.availableReplicas"},
    "replicasets": {"k8s.replicaset.desired": "spec.replicas", "k8s.replicaset.available": "status.availableReplicas"},
    "replicationcontrollers": {
        "k8s.replication_controller.desired": "spec.replicas",
        "k8s.replication_controller.available": "status.availableReplicas",
    },
    "statefulsets": {
        "k8s.statefulset.desired_pods": "spec.replicas",
        "k8s.statefulset.ready_pods": "status.readyReplicas",
        "k8s.statefulset.current_pods": "status.currentReplicas",
        "k8s.statefulset.updated_pods": "status.updatedReplicas",
    },
    "daemonsets": {
        "k8s.daemonset.current_scheduled_nodes": "status.currentNumberScheduled",
        "k8s.daemonset.desired_scheduled_nodes": "status.desiredNumberScheduled",
        "k8s.daemonset.misscheduled_nodes": "status.numberMisscheduled",
        "k8s.daemonset.ready_nodes": "status.numberReady",
    },
    "jobs": {
        "k8s.job.active_pods": "status.active",
        "k8s.job.failed_pods": "status.failed",
        "k8s.job.successful_pods": "status.succeeded",
        "k8s.job.desired_successful_pods": "spec.completions",
        "k8s.job.max_parallel_pods": "spec.parallelism",
    },
    "horizontalpodautoscalers": {
        "k8s.hpa.max_replicas": "spec.maxReplicas",
        "k8s.hpa.min_replicas": "spec.minReplicas",
        "k8s.hpa.current_replicas": "status.currentReplicas",
        "k8s.hpa.desired_replicas": "status.desiredReplicas",
    },
}
"""Metrics that map directly to a numeric field. A missing status field is 0; a missing spec field is omitted."""
_NAMES: Final = {
    "deployments": "deployment",
    "replicasets": "replicaset",
    "replicationcontrollers": "replicationcontroller",
    "statefulsets": "statefulset",
    "daemonsets": "daemonset",
    "jobs": "job",
    "cronjobs": "cronjob",
    "horizontalpodautoscalers": "hpa",
    "resourcequotas": "resourcequota",
    "namespaces": "namespace",
    "nodes": "node",
    "pods": "pod",
}
KINDS: Final = frozenset(_NAMES)
"""The kinds of Kubernetes objects that the receiver watches."""


class ClusterMetrics:
    """Builds metrics from Kubernetes objects, with one OTLP resource per object."""

    def __init__(self, config: K8sClusterConfig) -> None:
        self._config = config
        self._builder = MetricsRecorder(_catalog(config), config.metrics, config.resource_attributes)
        self._special: Mapping[str, Callable[[Object], None]] = {
            "cronjobs": lambda one: self._builder.add(
                "k8s.cronjob.active_jobs", len(_part(one, "status").get("active") or ())
            ),
            "namespaces": self._add_namespace,
            "nodes": self._add_node,
            "pods": self._add_pod,
            "resourcequotas": self._add_quota,
        }

    def add(self, message: MetricsData, kind: str, one: Object, now: int) -> None:
        """Write the metrics of the Kubernetes object ``one`` to ``message``, with the timestamp ``now``."""
        metadata = one["metadata"]
        name = _NAMES[kind]
        resource = {f"k8s.{name}.name": metadata["name"], f"k8s.{name}.uid": metadata.get("uid", "")}
        if metadata.get("namespace"):
            resource["k8s.namespace.name"] = metadata["namespace"]
        if kind in self._special:
            self._special[kind](one)
        for metric, path in _COUNTS.get(kind, {}).items():
            part, _, field = path.partition(".")
            value = _part(one, part).get(field, 0 if part == "status" else None)
            if value is not None:
                self._builder.add(metric, value)
        if kind == "pods":
            resource |= {"k8s.node.name": _part(one, "spec").get("nodeName", "")}
            resource["k8s.pod.qos_class"] = _part(one, "status").get("qosClass", "")
        elif kind == "nodes":
            resource |= _about_node(_part(_part(one, "status"), "nodeInfo"))
        self._builder.emit(message, now, resource=resource)
        if kind == "pods":
            del resource["k8s.pod.qos_class"]
            for container in _part(one, "spec").get("containers") or ():
                self._add_container(message, one, container, resource, now)

    def _add_namespace(self, one: Object) -> None:
        phase = _part(one, "status").get("phase")
        self._builder.add("k8s.namespace.phase", {"Active": 1, "Terminating": 0}.get(str(phase), -1))

    def _add_node(self, one: Object) -> None:
        status = _part(one, "status")
        conditions = {found["type"]: _CONDITIONS.get(found["status"], -1) for found in status.get("conditions") or ()}
        for name, value in conditions.items():
            self._builder.add("k8s.node.condition", value, condition=name)
        for name in self._config.node_conditions_to_report:
            self._builder.add(f"k8s.node.condition_{_snake(name)}", conditions.get(name, -1))
        allocatable = _part(status, "allocatable")
        for name in self._config.allocatable_types_to_report:
            if name in allocatable:
                amount = Quantity.parse(allocatable[name])
                self._builder.add(f"k8s.node.allocatable_{_snake(name)}", _units(name, amount))

    def _add_pod(self, one: Object) -> None:
        status = _part(one, "status")
        self._builder.add("k8s.pod.phase", _PHASES.get(str(status.get("phase")), 5))
        self._builder.add("k8s.pod.status_reason", _REASONS.get(str(status.get("reason")), 6))

    def _add_quota(self, one: Object) -> None:
        status = _part(one, "status")
        for metric, part in (("k8s.resource_quota.hard_limit", "hard"), ("k8s.resource_quota.used", "used")):
            for name, text in _part(status, part).items():
                amount = Quantity.parse(text)
                is_cpu = name == "cpu" or name.endswith(".cpu")
                self._builder.add(metric, amount.milli_value() if is_cpu else amount.value(), resource=name)

    def _add_container(
        self, message: MetricsData, pod: Object, container: Object, resource: Mapping[str, str], now: int
    ) -> None:
        resources = _part(container, "resources")
        for part, suffix in (("requests", "request"), ("limits", "limit")):
            for name, text in _part(resources, part).items():
                if name in _RESOURCES:
                    amount = Quantity.parse(text)
                    self._builder.add(f"k8s.container.{_RESOURCES[name]}_{suffix}", _units(name, amount))
        own = {**resource, "k8s.container.name": container["name"]}
        statuses = _part(pod, "status").get("containerStatuses") or ()
        status = next((found for found in statuses if found["name"] == container["name"]), None)
        if status is not None:
            self._builder.add("k8s.container.restarts", status.get("restartCount", 0))
            self._builder.add("k8s.container.ready", int(status.get("ready", False)))
            self._add_state(_part(status, "state"))
            own["container.id"] = plain_id(status)
            reason = _part(_part(status, "lastState"), "terminated").get("reason", "")
            own["k8s.container.status.last_terminated_reason"] = reason
        image, tag, _ = image_parts(container.get("image") or "")
        if image:
            own |= {"container.image.name": image, "container.image.tag": tag or "latest"}
        self._builder.emit(message, now, resource=own)

    def _add_state(self, state: Object) -> None:
        states, reasons = "k8s.container.status.state", "k8s.container.status.reason"
        for name in ("running", "waiting", "terminated") if state else ():
            self._builder.add(states, int(state.get(name) is not None), **{states: name})
        current = (_part(state, "terminated") or _part(state, "waiting")).get("reason")
        for name in _CONTAINER_REASONS:
            self._builder.add(reasons, int(name == current), **{reasons: name})


def _catalog(config: K8sClusterConfig) -> Catalog:
    """Return the standard metrics, and a gauge for each other node condition and allocatable resource to report."""
    gauges = [
        (
            f"k8s.node.condition_{_snake(name)}",
            "",
            f"1 if the condition {name} is true, 0 if not, -1 if that is unknown",
        )
        for name in config.node_conditions_to_report
    ] + [
        (f"k8s.node.allocatable_{_snake(name)}", f"{{{name}}}", f"Amount of {name} for pods")
        for name in config.allocatable_types_to_report
    ]
    measures = dict(CATALOG.measures)
    for name, unit, text in gauges:
        measures.setdefault(
            name,
            MetricDefinition(
                name, unit, "gauge", is_int=True, attributes=(), possible=(), description=text, is_enabled=True
            ),
        )
    return replace(CATALOG, measures=measures)


def _units(resource: str, amount: Quantity) -> float:
    return amount.as_float() if resource == "cpu" else amount.value()


def _part(one: Object, name: str) -> Mapping[str, Any]:
    return one.get(name) or {}


def _snake(name: str) -> str:
    """Return ``pid_pressure`` for ``PIDPressure``, ``hugepages_2_mi`` for ``hugepages-2Mi``, as Go's strcase does."""
    return _WORD_BOUNDARY.sub("_", name).lower()


def _about_node(info: Mapping[str, Any]) -> dict[str, str]:
    runtime, _, version = str(info.get("containerRuntimeVersion", "")).partition("://")
    return {
        "k8s.kubelet.version": info.get("kubeletVersion", ""),
        "container.runtime": runtime,
        "container.runtime.version": version,
        "os.description": info.get("osImage", ""),
        "os.type": info.get("operatingSystem", ""),
    }

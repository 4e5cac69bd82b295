"""The relabeling rules of a monitor's scrape job, in prometheus-operator's order."""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.prometheus.monitors.specs import (
    Endpoint,
    Monitor,
    PodEndpoint,
    PodMonitor,
    RelabelConfig,
    ServiceMonitor,
)

_META: Final = "__meta_kubernetes_"
_JOB_NAME: Final[JSONObject] = {"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"}
_RUNNING: Final[JSONObject] = {"action": "drop", "source_labels": [f"{_META}pod_phase"], "regex": "(Failed|Succeeded)"}
_ONLY_SHARD: Final[tuple[JSONObject, ...]] = (
    {"source_labels": ["__address__", "__tmp_hash"], "target_label": "__tmp_hash", "regex": "(.+);"},
    {"source_labels": ["__tmp_hash"], "target_label": "__tmp_hash", "modulus": 1, "action": "hashmod"},
    {"source_labels": ["__tmp_hash", "__tmp_disable_sharding"], "regex": "0;|.+;.+", "action": "keep"},
)
"""The operator's sharding rules for shard 0 of 1."""


def service_relabelings(monitor: ServiceMonitor, endpoint: Endpoint) -> Iterator[JSONObject]:
    """Yield the ``relabel_configs`` of one endpoint of a ServiceMonitor."""
    role = "endpointslice" if monitor.service_discovery_role == "EndpointSlice" else "endpoint"
    yield _JOB_NAME
    yield from _selection(monitor, "service")
    if endpoint.port:
        yield _keep(f"{role}_port_name", endpoint.port)
    elif endpoint.target_port:
        yield _keep_container_port(endpoint.target_port)
    target = [f"{_META}{role}_address_target_kind", f"{_META}{role}_address_target_name"]
    for kind in ("Node", "Pod"):
        yield {"source_labels": target, "regex": f"{kind};(.*)", "replacement": "${1}", "target_label": kind.lower()}
    yield from _copies(namespace="namespace", service="service_name", pod="pod_name", container="pod_container_name")
    if endpoint.filter_running:
        yield _RUNNING
    yield from (_copy_label("service", label, label) for label in monitor.target_labels)
    yield from (_copy_label("pod", label, label) for label in monitor.pod_target_labels)
    yield {"source_labels": [f"{_META}service_name"], "target_label": "job", "replacement": "${1}"}
    yield from _closing_rules(monitor, endpoint, "service")


def pod_relabelings(monitor: PodMonitor, endpoint: PodEndpoint, key: str) -> Iterator[JSONObject]:
    """Yield the ``relabel_configs`` of one endpoint of the PodMonitor whose ``namespace/name`` is ``key``."""
    yield _JOB_NAME
    if endpoint.filter_running:
        yield _RUNNING
    yield from _selection(monitor, "pod")
    if port := endpoint.port or endpoint.port_number or endpoint.target_port:
        yield _keep_container_port(port)
    yield from _copies(namespace="namespace", container="pod_container_name", pod="pod_name")
    yield from (_copy_label("pod", label, label) for label in monitor.pod_target_labels)
    yield {"target_label": "job", "replacement": key}
    yield from _closing_rules(monitor, endpoint, "pod")


def user_relabelings(rules: Iterable[RelabelConfig]) -> Iterator[JSONObject]:
    """Yield a monitor's ``relabelings`` or ``metricRelabelings`` in the syntax of ``prometheus.yml``."""
    for rule in rules:
        yield {
            "source_labels": rule.source_labels or None,
            "separator": rule.separator,
            "target_label": rule.target_label or None,
            "regex": rule.regex or None,
            "modulus": rule.modulus or None,
            "replacement": rule.replacement,
            "action": rule.action.lower() or None,
        }


def _closing_rules(monitor: Monitor, endpoint: Endpoint, kind: str) -> Iterator[JSONObject]:
    if monitor.job_label:
        yield _copy_label(kind, monitor.job_label, "job")
    if port := endpoint.port or endpoint.target_port:
        yield {"target_label": "endpoint", "replacement": str(port)}
    yield from user_relabelings(endpoint.relabelings)
    yield from _ONLY_SHARD


def _selection(monitor: Monitor, kind: str) -> Iterator[JSONObject]:
    """Yield the rules that keep only the objects of ``kind`` that match the monitor's label selector."""
    if monitor.selector_mechanism == "RoleSelector":
        return
    selector = monitor.selector
    requirements = [(key, "In", [value]) for key, value in sorted(selector.match_labels.items())]
    requirements += [(item.key, item.operator, item.values) for item in selector.match_expressions]
    for key, operator, values in requirements:
        action = "keep" if operator in ("In", "Exists") else "drop"
        label, present = (f"{_META}{kind}_{part}_{_sanitize(key)}" for part in ("label", "labelpresent"))
        if operator in ("In", "NotIn"):
            yield {"action": action, "source_labels": [label, present], "regex": f"({'|'.join(values)});true"}
        else:
            yield {"action": action, "source_labels": [present], "regex": "true"}


def _keep(source: str, regex: str) -> JSONObject:
    return {"action": "keep", "source_labels": [f"{_META}{source}"], "regex": regex}


def _keep_container_port(port: int | str) -> JSONObject:
    return _keep(f"pod_container_port_{'name' if isinstance(port, str) else 'number'}", str(port))


def _copies(**sources: str) -> Iterator[JSONObject]:
    return ({"source_labels": [f"{_META}{source}"], "target_label": target} for target, source in sources.items())


def _copy_label(kind: str, label: str, target: str) -> JSONObject:
    source = f"{_META}{kind}_label_{_sanitize(label)}"
    return {"source_labels": [source], "target_label": _sanitize(target), "regex": "(.+)", "replacement": "${1}"}


def _sanitize(name: str) -> str:
    return re.sub(r"[^a-zA-Z0-9_]", "_", name)

"""The ``k8s_events`` receiver: watches events through ``k8s_objects`` and maps their fields to log records."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Final

import msgspec
from opentelemetry.proto.logs.v1.logs_pb2 import SEVERITY_NUMBER_INFO, SEVERITY_NUMBER_WARN, LogsData

from sextant._systems.collector.cluster import ClusterAccess
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.receivers.k8s_objects.config import K8sObjectsConfig, ObjectConfig
from sextant._systems.collector.receivers.k8s_objects.receiver import K8sObjects
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.records import log_records

_SEVERITIES: Final = {"normal": SEVERITY_NUMBER_INFO, "warning": SEVERITY_NUMBER_WARN}
_OF_OBJECT: Final = {
    "kind": "kind",
    "name": "name",
    "uid": "uid",
    "fieldpath": "fieldPath",
    "api_version": "apiVersion",
    "resource_version": "resourceVersion",
}


class EventsConfig(ClusterAccess, frozen=True):
    """Configuration of the ``k8s_events`` receiver: the cluster and namespaces whose events are watched."""

    namespaces: list[str] = msgspec.field(default_factory=list)
    storage: str | None = None
    k8s_leader_elector: str = ""


def build(config: EventsConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> K8sObjects:
    given = msgspec.structs.asdict(config)
    events = ObjectConfig(
        name="events", mode="watch", namespaces=given.pop("namespaces"), exclude_watch_type=["DELETED"]
    )
    return K8sObjects(K8sObjectsConfig(objects=[events], **given), settings, next_, _records)


def _records(events: Iterable[Mapping[str, Any]], _resource: str, now: int, _change: str) -> LogsData:
    return log_records(_entry(event, now) for event in events)


def _entry(event: Mapping[str, Any], now: int) -> Entry:
    metadata, about = event["metadata"], event.get("involvedObject") or {}
    entry = Entry(event.get("message", ""), observed=now)
    entry.resource = {f"k8s.object.{name}": about.get(key, "") for name, key in _OF_OBJECT.items()}
    entry.resource["k8s.node.name"] = (event.get("source") or {}).get("host", "")
    entry.attributes = {
        "k8s.event.reason": event.get("reason", ""),
        "k8s.event.action": event.get("action", ""),
        "k8s.event.start_time": f"{datetime.fromisoformat(metadata['creationTimestamp']):%Y-%m-%d %H:%M:%S %z %Z}",
        "k8s.event.name": metadata["name"],
        "k8s.event.uid": metadata["uid"],
        "k8s.namespace.name": about.get("namespace", ""),
    }
    if event.get("count"):
        entry.attributes["k8s.event.count"] = event["count"]
    if severity := _SEVERITIES.get(event.get("type", "").lower()):
        entry.severity, entry.severity_text = severity, event["type"]
    if moment := event.get("eventTime") or event.get("lastTimestamp") or event.get("firstTimestamp"):
        entry.time = min(round(datetime.fromisoformat(moment).timestamp() * 1e6) * 1000, 2**63 - 1)
    return entry

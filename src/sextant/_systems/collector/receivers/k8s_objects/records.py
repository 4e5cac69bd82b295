"""Converts Kubernetes objects to log records."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.ottl.values import set_value
from sextant._systems.collector.receivers.sanitize import sanitize_value

_SCOPE: Final = "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/k8sobjectsreceiver"


def records(objects: Iterable[Mapping[str, Any]], resource: str, now: int, change: str = "") -> LogsData:
    """Convert objects to log records, grouped by namespace. ``change`` is the watch event type, if any."""
    message = LogsData()
    scopes: dict[str, Any] = {}
    for obj in with_checkpoints(objects):
        metadata = obj.get("metadata") or {}
        namespace = metadata.get("namespace", "")
        if namespace not in scopes:
            owner = message.resource_logs.add()
            if namespace:
                owner.resource.attributes.add(key="k8s.namespace.name").value.string_value = namespace
            scopes[namespace] = owner.scope_logs.add()
            scopes[namespace].scope.name = _SCOPE
        record = scopes[namespace].log_records.add(observed_time_unix_nano=now)
        attributes = {"k8s.resource.name": resource}
        if change and metadata.get("name"):
            attributes |= {"event.domain": "k8s", "event.name": metadata["name"]}
        for key, value in attributes.items():
            record.attributes.add(key=key).value.string_value = value
        set_value(record.body, sanitize_value({"type": change, "object": obj} if change else dict(obj)))
    return message

"""The shared parts of ``describe`` output: metadata, conditions, events and the generic field tree."""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._tools.cli.kubectl.describe.text import Lines

HIDDEN_ANNOTATIONS = ("kubectl.kubernetes.io/last-applied-configuration",)
_HIDDEN_METADATA = {"managedFields", "name", "namespace", "labels", "annotations"}
_ACRONYMS = {
    "Api": "API",
    "Ip": "IP",
    "Uid": "UID",
    "Url": "URL",
    "Cidr": "CIDR",
    "Id": "ID",
    "Tls": "TLS",
    "Ca": "CA",
    "Os": "OS",
}


def head(lines: Lines, obj: JSONObject) -> None:
    """Write the common header of ``describe`` output: name, namespace, labels and annotations."""
    metadata = obj["metadata"]
    lines.field("Name", metadata["name"])
    if metadata.get("namespace"):
        lines.field("Namespace", metadata["namespace"])
    lines.pairs("Labels", metadata.get("labels"))
    annotations(lines, metadata.get("annotations"))


def annotations(lines: Lines, found: Mapping[str, str] | None) -> None:
    shown = {key: value for key, value in (found or {}).items() if key not in HIDDEN_ANNOTATIONS}
    lines.pairs("Annotations", shown, ": ")


def describe_generic(lines: Lines, obj: JSONObject) -> None:
    """Describe an object that has no specific describer, as a tree of all its fields."""
    head(lines, obj)
    lines.field("API Version", obj["apiVersion"])
    lines.field("Kind", obj["kind"])
    lines.put("Metadata:")
    tree(lines, {key: value for key, value in obj["metadata"].items() if key not in _HIDDEN_METADATA}, 1)
    rest = {key: value for key, value in obj.items() if key not in {"apiVersion", "kind", "metadata"}}
    tree(lines, rest, 0)


def tree(lines: Lines, value: Mapping[str, Any], level: int) -> None:
    """Write fields as an indented tree, sorted, with names split into words."""
    for key in sorted(value):
        _branch(lines, title(key), value[key], level)


def _branch(lines: Lines, name: str, value: Any, level: int) -> None:
    if isinstance(value, Mapping):
        lines.put(f"{name}:", level)
        tree(lines, value, level + 1)
    elif isinstance(value, Sequence) and not isinstance(value, str):
        lines.put(f"{name}:", level)
        for item in value:
            if isinstance(item, Mapping):
                tree(lines, item, level + 1)
            else:
                lines.put(_scalar(item), level + 1)
    else:
        lines.field(name, _scalar(value), level)


def _scalar(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def title(key: str) -> str:
    """Convert a camelCase field name to a title: ``podIP`` becomes ``Pod IP``. Other keys are returned unchanged."""
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9]*", key):
        return key
    words = re.findall(r"[A-Z]+s?(?![a-z])|[A-Z]?[a-z0-9]+", key)
    spelled = [word[0].upper() + word[1:] for word in words]
    return " ".join(_ACRONYMS.get(word, word) for word in spelled)


def conditions(lines: Lines, found: Sequence[JSONObject] | None, *columns: str) -> None:
    """Write the ``describe`` table of the status conditions ``found``.

    ``columns`` names the condition fields to show.
    """
    if not found:
        return
    lines.put("Conditions:")
    titles = {"type": "Type", "status": "Status", "reason": "Reason", "message": "Message"}
    rows = [[event.get(column) or "" for column in columns] for event in found]
    lines.table([titles.get(column, title(column).replace(" ", "")) for column in columns], rows)


def date(timestamp: str | None) -> str:
    """Format a timestamp in Go's RFC1123Z layout: ``Mon, 02 Jan 2006 15:04:05 +0000``."""
    if not timestamp:
        return "<unknown>"
    return datetime.fromtimestamp(parse_rfc3339(timestamp), UTC).strftime("%a, %d %b %Y %H:%M:%S %z")


def events(lines: Lines, found: Sequence[JSONObject]) -> None:
    """Write the object's Events, oldest first."""
    if not found:
        lines.put("Events:\t<none>")
        return
    lines.put("Events:")
    ordered = sorted(found, key=_when)
    lines.table(["Type", "Reason", "Age", "From", "Message"], [_event(lines, event) for event in ordered])


def _when(event: JSONObject) -> tuple[str, str]:
    """Return an Event's sort key. Timestamps have one-second resolution, so creation order breaks ties."""
    metadata = event["metadata"]
    version = str(metadata.get("resourceVersion") or "").zfill(20)
    return (event.get("lastTimestamp") or event.get("eventTime") or metadata.get("creationTimestamp") or "", version)


def _event(lines: Lines, event: JSONObject) -> list[str]:
    source = event.get("source") or {}
    origin = event.get("reportingComponent") or source.get("component") or ""
    host = source.get("host") or event.get("reportingInstance") or ""
    reporter = f"{origin}, {host}" if host and not event.get("reportingComponent") else origin
    message = " ".join(str(event.get("message") or "").split())
    return [event.get("type") or "Normal", event.get("reason") or "", _event_age(lines, event), reporter, message]


def _event_age(lines: Lines, event: JSONObject) -> str:
    series, created = event.get("series") or {}, event["metadata"].get("creationTimestamp")
    first = event.get("firstTimestamp") or event.get("eventTime") or created
    last = series.get("lastObservedTime") or event.get("lastTimestamp") or first
    count = int(series.get("count") or event.get("count") or 1)
    return f"{lines.age(last)} (x{count} over {lines.age(first)})" if count > 1 else lines.age(first)

"""Table printers for nodes, namespaces, events, configuration and quotas."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.kinds.printers.cells import (
    NONE,
    UNKNOWN,
    Printer,
    age,
    columns,
    condition,
    name_of,
    part,
    since,
)

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_ROLE_PREFIX = "node-role.kubernetes.io/"
_ROLE_LABEL = "kubernetes.io/role"


def _node(obj: JSONObject, now: float) -> list[Any]:
    info = part(obj, "status", "nodeInfo")
    return [
        name_of(obj),
        _node_status(obj),
        ",".join(_node_roles(obj)) or NONE,
        age(obj, now),
        info.get("kubeletVersion") or "",
        _node_address(obj, "InternalIP"),
        _node_address(obj, "ExternalIP"),
        info.get("osImage") or UNKNOWN,
        info.get("kernelVersion") or UNKNOWN,
        info.get("containerRuntimeVersion") or UNKNOWN,
    ]


def _node_status(obj: JSONObject) -> str:
    ready = condition(obj, "Ready")
    word = "Unknown" if ready is None else "Ready" if ready.get("status") == "True" else "NotReady"
    return f"{word},SchedulingDisabled" if part(obj, "spec").get("unschedulable") else word


def _node_roles(obj: JSONObject) -> list[str]:
    labels = part(obj, "metadata", "labels")
    roles = {key[len(_ROLE_PREFIX) :] for key in labels if key.startswith(_ROLE_PREFIX)}
    roles.add(labels.get(_ROLE_LABEL, ""))
    return sorted(role for role in roles if role)


def _node_address(obj: JSONObject, kind: str) -> str:
    rows = part(obj, "status").get("addresses") or []
    return next((row["address"] for row in rows if row.get("type") == kind), NONE)


def _namespace(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), part(obj, "status").get("phase") or "", age(obj, now)]


def _event(obj: JSONObject, now: float) -> list[Any]:
    """Return the row of an Event, whether it is from core/v1 or events.k8s.io/v1."""
    first = obj.get("firstTimestamp") or obj.get("deprecatedFirstTimestamp") or obj.get("eventTime")
    last = obj.get("lastTimestamp") or obj.get("deprecatedLastTimestamp") or first
    count = obj.get("count") or obj.get("deprecatedCount") or 1
    series = obj.get("series")
    if series:
        last, count = series.get("lastObservedTime"), series.get("count") or 0
    target = obj.get("involvedObject") or obj.get("regarding") or {}
    kind, name = (target.get("kind") or "").lower(), target.get("name")
    return [
        since(last, now),
        obj.get("type") or "",
        obj.get("reason") or "",
        f"{kind}/{name}" if name else kind,
        target.get("fieldPath") or "",
        _event_source(obj),
        (obj.get("message") or obj.get("note") or "").strip(),
        since(first, now),
        count,
        name_of(obj),
    ]


def _event_source(obj: JSONObject) -> str:
    source = obj.get("source") or obj.get("deprecatedSource") or {}
    component = source.get("component") or obj.get("reportingComponent") or obj.get("reportingController") or ""
    host = source.get("host") or obj.get("reportingInstance") or ""
    return f"{component}, {host}" if host and host != component else component


def _data_count(obj: JSONObject) -> int:
    return len(obj.get("data") or {}) + len(obj.get("binaryData") or {})


def _config_map(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), _data_count(obj), age(obj, now)]


def _secret(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), obj.get("type") or "", len(obj.get("data") or {}), age(obj, now)]


def _service_account(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), age(obj, now)]


def _resource_quota(obj: JSONObject, now: float) -> list[Any]:
    used = part(obj, "status", "used")
    rows = [(name, f"{name}: {used.get(name, '0')}/{hard}") for name, hard in sorted(_hard(obj).items())]
    limits = ", ".join(text for name, text in rows if name.startswith("limits."))
    requests = ", ".join(text for name, text in rows if not name.startswith("limits."))
    return [name_of(obj), requests, limits, age(obj, now)]


def _hard(obj: JSONObject) -> dict[str, Any]:
    return part(obj, "status").get("hard") or part(obj, "spec").get("hard") or {}


def _component_status(obj: JSONObject, _now: float) -> list[Any]:
    healthy: JSONObject = next((row for row in obj.get("conditions") or [] if row.get("type") == "Healthy"), {})
    word = {"True": "Healthy", "False": "Unhealthy"}.get(healthy.get("status", ""), "Unknown")
    return [name_of(obj), word, healthy.get("message") or "", healthy.get("error") or ""]


_EVENT_COLUMNS = columns("Last Seen,Type,Reason,Object") + columns("Message", "Subobject,Source,First Seen,Count,Name")
# Upstream's order interleaves wide columns with the message.
_EVENT = Printer(
    (*_EVENT_COLUMNS[:4], *_EVENT_COLUMNS[5:7], _EVENT_COLUMNS[4], *_EVENT_COLUMNS[7:]),
    _event,
)

PRINTERS = {
    ("", "Node"): Printer(
        columns(
            "Name,Status,Roles,Age,Version",
            "Internal-IP,External-IP,OS-Image,Kernel-Version,Container-Runtime",
        ),
        _node,
    ),
    ("", "Namespace"): Printer(columns("Name,Status,Age"), _namespace),
    ("", "Event"): _EVENT,
    ("events.k8s.io", "Event"): _EVENT,
    ("", "ConfigMap"): Printer(columns("Name,Data,Age"), _config_map),
    ("", "Secret"): Printer(columns("Name,Type,Data,Age"), _secret),
    ("", "ServiceAccount"): Printer(columns("Name,Age"), _service_account),
    ("", "ResourceQuota"): Printer(columns("Name,Request,Limit,Age"), _resource_quota),
    ("", "ComponentStatus"): Printer(columns("Name,Status,Message,Error"), _component_status),
}

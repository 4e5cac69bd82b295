"""Reading object metadata from plain JSON documents, and the timestamps that Kubernetes writes."""

import datetime as dt
import re
from functools import lru_cache
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

EPOCH = dt.datetime(1970, 1, 1)  # noqa: DTZ001 - all times here are UTC
_RFC3339 = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)[Tt](\d\d):(\d\d):(\d\d)(?:\.(\d+))?(?:([Zz])|([+-])(\d\d):(\d\d))",
)


def metadata(obj: JSONMapping) -> JSONObject:
    """Return the metadata of ``obj``; an empty, detached dict when it is missing or not an object."""
    found = obj.get("metadata")
    return found if isinstance(found, dict) else {}


def key_of(obj: JSONMapping) -> str:
    """Return an object's informer and work queue key: ``namespace/name``, or ``name`` if it is cluster-scoped."""
    space, own = namespace(obj), name(obj)
    return f"{space}/{own}" if space else own


def name(obj: JSONMapping) -> str:
    return metadata(obj).get("name") or ""


def namespace(obj: JSONMapping) -> str:
    return metadata(obj).get("namespace") or ""


def uid(obj: JSONObject) -> str:
    return metadata(obj).get("uid") or ""


def labels(obj: JSONObject) -> dict[str, str]:
    return metadata(obj).get("labels") or {}


def annotations(obj: JSONObject) -> dict[str, str]:
    return metadata(obj).get("annotations") or {}


def finalizers(obj: JSONObject) -> list[str]:
    return metadata(obj).get("finalizers") or []


def generation(obj: JSONObject) -> int:
    return metadata(obj).get("generation") or 0


def resource_version(obj: JSONObject) -> str:
    return metadata(obj).get("resourceVersion") or ""


def creation_timestamp(obj: JSONObject) -> str | None:
    return metadata(obj).get("creationTimestamp")


def deletion_timestamp(obj: JSONObject) -> str | None:
    return metadata(obj).get("deletionTimestamp")


def owner_references(obj: JSONObject) -> list[JSONObject]:
    return metadata(obj).get("ownerReferences") or []


def controller_of(obj: JSONObject) -> JSONObject | None:
    """Return the owner reference marked as the managing controller, if any."""
    for reference in owner_references(obj):
        if reference.get("controller"):
            return reference
    return None


def field_managers(obj: JSONObject, *path: str) -> set[str]:
    """Return the managers of the field at ``path``. Without a path, those of anything outside the subresources."""
    managers = set()
    for entry in metadata(obj).get("managedFields") or ():
        fields = entry.get("fieldsV1") if path or not entry.get("subresource") else None
        for name in path:
            fields = (fields or {}).get(f"f:{name}")
        if fields is not None:
            managers.add(entry.get("manager", ""))
    return managers


def partial_object_metadata(obj: JSONObject) -> JSONObject:
    """Return the ``meta.k8s.io/v1 PartialObjectMetadata`` view of ``obj``; metadata is shared, not copied."""
    return {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata(obj)}


def rfc3339(unix_seconds: float) -> str:
    """Format a Unix time as a metav1.Time, such as ``2026-01-01T00:00:00Z``: UTC, rounded down to seconds."""
    return _format_second(unix_seconds // 1)


@lru_cache(maxsize=16)
def _format_second(unix_seconds: float) -> str:
    moment = EPOCH + dt.timedelta(seconds=unix_seconds)
    return f"{moment:%Y-%m-%dT%H:%M:%S}Z".rjust(20, "0")


def rfc3339_micro(unix_seconds: float) -> str:
    """Format a Unix time as a metav1.MicroTime, such as ``2026-01-01T00:00:00.000000Z``: UTC with microseconds."""
    seconds, micros = divmod(round(unix_seconds * 1_000_000), 1_000_000)
    return f"{rfc3339(seconds)[:-1]}.{micros:06d}Z"


def parse_rfc3339(text: str) -> float:
    """Parse an RFC 3339 time, with any fraction and offset, to Unix seconds.

    Raises ``ValueError`` if it is malformed.
    """
    return _parse_time(text)


@lru_cache(maxsize=256)  # controllers read the same few times at every sync
def _parse_time(text: str) -> float:
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise ValueError(f"parsing time {text!r}: not of the form 2006-01-02T15:04:05Z07:00")
    year, month, day, hour, minute, second = map(int, match.groups()[:6])
    try:
        seconds = dt.datetime(year, month, day, hour, minute, second, 0, dt.UTC).timestamp()
    except ValueError:
        raise ValueError(f"parsing time {text!r}: a part is out of range") from None
    fraction = float(f"0.{match[7]}") if match[7] else 0.0
    return seconds + fraction - _offset_seconds(match)


def _offset_seconds(match: re.Match[str]) -> int:
    if match[8]:
        return 0
    size = int(match[10]) * 3600 + int(match[11]) * 60
    return size if match[9] == "+" else -size


def clone(obj: Any) -> Any:
    """Return an independent copy of a JSON value; several times faster than ``copy.deepcopy``."""
    return orjson.loads(orjson.dumps(obj))


# Documents nested more deeply are refused wherever a peer controls them: the JSON encoder stops at 254 levels.
DEEPEST = 200


def is_nested_deeper(value: Any, levels: int = DEEPEST) -> bool:
    """Whether objects and lists in ``value`` are nested more than ``levels`` deep. Does not use recursion."""
    level = [value]
    for _ in range(levels + 1):
        level = [
            item
            for node in level
            if isinstance(node, (dict, list))
            for item in (node.values() if isinstance(node, dict) else node)
            if isinstance(item, (dict, list))
        ]
        if not level:
            return False
    return True

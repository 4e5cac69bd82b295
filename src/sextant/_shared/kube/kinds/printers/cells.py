"""Helpers for table cells: ages, label lists, truncated lists and the common columns."""

from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import SelectorError, selector_from_label_selector
from sextant._shared.kube.apimachinery.table import TableColumn, human_duration

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from sextant._shared.foundation.formats.jsonio import JSONObject

NONE = "<none>"
UNSET = "<unset>"
UNKNOWN = "<unknown>"
LIST_LIMIT = 3  # longer lists of hosts, ports and endpoints are cut
_TYPES = {"i": "integer", "b": "boolean", "d": "date"}

NAME = TableColumn("Name", "string", "name", "The object's name, unique within its namespace.")
AGE = TableColumn("Age", "string", "", "How long ago the object was created.")
CREATED = TableColumn("Created At", "date", "", "When the object was created.")


class Printer(NamedTuple):
    """The table printer of one kind: its columns, and a function from an object and the Unix time to a row."""

    columns: tuple[TableColumn, ...]
    cells: Callable[[JSONObject, float], list[Any]]


def columns(text: str, wide: str = "") -> tuple[TableColumn, ...]:
    """Parse comma-separated column names into table columns.

    The suffixes `:i`, `:b` and `:d` mark integers, booleans and dates. `text` lists the columns that are always shown,
    `wide` those shown only with `-o wide` (priority 1).
    """
    return tuple(_column(part, 0) for part in text.split(",")) + tuple(
        _column(part, 1) for part in wide.split(",") if wide
    )


def _column(text: str, priority: int) -> TableColumn:
    name, _, kind = text.strip().partition(":")
    if name == "Name" and priority == 0:
        return NAME
    if name == "Age":
        return AGE
    if name == "Created At":
        return CREATED
    return TableColumn(name, _TYPES.get(kind, "string"), "", "", priority)


def name_of(obj: JSONObject) -> str:
    return meta.name(obj)


def age(obj: JSONObject, now: float) -> str:
    return since(meta.creation_timestamp(obj), now)


def since(timestamp: str | None, now: float) -> str:
    """Return the age of a timestamp, or `<unknown>` when there is none that can be read."""
    seconds = seconds_of(timestamp)
    return UNKNOWN if seconds is None else human_duration(now - seconds)


@lru_cache(maxsize=1024)
def seconds_of(timestamp: str | None) -> float | None:
    if not timestamp:
        return None
    try:
        return meta.parse_rfc3339(timestamp)
    except ValueError:
        return None


def labels(pairs: Mapping[str, str] | None) -> str:
    return ",".join(f"{key}={value}" for key, value in sorted((pairs or {}).items())) or NONE


def selector(label_selector: JSONObject | None) -> str:
    try:
        return str(selector_from_label_selector(label_selector)) or NONE if label_selector else NONE
    except SelectorError:
        return "<error>"


def shortened(items: Sequence[str], limit: int = LIST_LIMIT) -> str:
    """Join the items with commas; those beyond ``limit`` are replaced by their count."""
    shown = ",".join(items[:limit])
    return f"{shown} + {len(items) - limit} more..." if len(items) > limit else shown


def containers(spec: JSONObject) -> tuple[str, str]:
    """Return the CONTAINERS and IMAGES cells of a pod spec: its containers' names and images, joined by commas."""
    found = spec.get("containers") or []
    return ",".join(c.get("name", "") for c in found), ",".join(c.get("image", "") for c in found)


def template_containers(obj: JSONObject) -> tuple[str, str]:
    return containers(((obj.get("spec") or {}).get("template") or {}).get("spec") or {})


def condition(obj: JSONObject, kind: str) -> JSONObject | None:
    """Return the entry of an object's ``status.conditions`` whose type is ``kind``, or None."""
    found: list[JSONObject] = (obj.get("status") or {}).get("conditions") or []
    for row in found:
        if row.get("type") == kind:
            return row
    return None


def condition_is_true(obj: JSONObject, kind: str) -> bool:
    return (condition(obj, kind) or {}).get("status") == "True"


def part(obj: JSONObject, *path: str) -> Any:
    """Return the nested field of ``obj`` at ``path``, or an empty dict if it is missing."""
    value: Any = obj
    for step in path:
        value = value.get(step) if isinstance(value, dict) else None
        if value is None:
            return {}
    return value

"""The meta.k8s.io/v1 Table format, in which the server returns the output of ``kubectl get``."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject

_MINUTE, _HOUR, _DAY = 60, 3600, 86400


@dataclass(frozen=True, slots=True)
class TableColumn:
    """A Table column definition.

    Priority 0 is always shown, higher ones only with ``-o wide``. The format ``name`` marks the column that identifies
    the object.
    """

    name: str
    type: str = "string"
    format: str = ""
    description: str = ""
    priority: int = 0

    def definition(self) -> JSONObject:
        return {
            "name": self.name,
            "type": self.type,
            "format": self.format,
            "description": self.description,
            "priority": self.priority,
        }


def table_row(cells: Sequence[Any], obj: JSONObject | None = None) -> JSONObject:
    """Return a table row. ``obj`` is the whole object or its PartialObjectMetadata, according to ``includeObject``."""
    row: JSONObject = {"cells": list(cells)}
    if obj is not None:
        row["object"] = obj
    return row


def build_table(
    columns: Sequence[TableColumn],
    rows: Iterable[JSONObject],
    *,
    list_metadata: JSONObject | None = None,
    with_columns: bool = True,
) -> JSONObject:
    """Build a Table from ``table_row`` results.

    ``with_columns`` includes the column definitions, which a watch sends only in its first event.
    """
    return {
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": list_metadata or {},
        "columnDefinitions": [column.definition() for column in columns] if with_columns else None,
        "rows": list(rows),
    }


def human_duration(seconds: float) -> str:
    """Return an age as kubectl prints it, in two or three significant figures: ``45s``, ``3d4h``, ``2y10d``."""
    if seconds <= -2:
        return "<invalid>"
    total = int(seconds)
    if total < 0:
        return "0s"
    if total < 2 * _MINUTE:
        return f"{total}s"
    if total < 3 * _HOUR:
        return _minutes(total)
    if total < 48 * _HOUR:
        return _hours(total)
    return _days(total // _HOUR)


def _minutes(total: int) -> str:
    minutes, rest = divmod(total, _MINUTE)
    return f"{minutes}m{rest}s" if minutes < 10 and rest else f"{minutes}m"


def _hours(total: int) -> str:
    hours, rest = divmod(total // _MINUTE, 60)
    return f"{hours}h{rest}m" if hours < 8 and rest else f"{hours}h"


def _days(hours: int) -> str:
    days, rest = divmod(hours, 24)
    if days < 8:
        return f"{days}d{rest}h" if rest else f"{days}d"
    if days < 2 * 365:
        return f"{days}d"
    years, rest = divmod(days, 365)
    return f"{years}y{rest}d" if years < 8 and rest else f"{years}y"

"""Formatting server-side Tables as the output of ``get``."""

from dataclasses import dataclass, field
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.cli.kubectl.targets import qualified
from sextant._tools.cli.tables import Columns

ACCEPT_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"


@dataclass(frozen=True, slots=True)
class TableOptions:
    """Options for the columns that kubectl adds to a server-side table."""

    wide: bool = False
    headers: bool = True
    with_namespace: bool = False
    with_kind: bool = False
    show_labels: bool = False
    label_columns: tuple[str, ...] = ()


@dataclass(slots=True)
class TableWriter:
    """Formats the Tables of one resource type; the header comes once, before the first row."""

    resource: ResourceType
    options: TableOptions
    _columns: Columns = field(default_factory=Columns)
    _definitions: list[JSONObject] = field(default_factory=list)
    _has_header: bool = False

    def format(self, table: JSONObject) -> str:
        """Format the rows of a server-side Table as text; empty if it has no rows."""
        self._definitions = table.get("columnDefinitions") or self._definitions
        shown = [
            index for index, column in enumerate(self._definitions) if self.options.wide or not column.get("priority")
        ]
        rows = [self._row(row, shown) for row in table.get("rows") or ()]
        if not rows:
            return ""
        if self.options.headers and not self._has_header:
            rows.insert(0, self._header(shown))
            self._has_header = True
        return self._columns.format(rows)

    def _header(self, shown: list[int]) -> list[str]:
        options = self.options
        names = [str(self._definitions[index]["name"]).upper() for index in shown]
        labels = [label.rpartition("/")[2].upper() for label in options.label_columns]
        return ["NAMESPACE"] * options.with_namespace + names + labels + ["LABELS"] * options.show_labels

    def _row(self, row: JSONObject, shown: list[int]) -> list[str]:
        options = self.options
        metadata = (row.get("object") or {}).get("metadata") or {}
        labels = metadata.get("labels") or {}
        cells = [_text(row["cells"][index]) for index in shown]
        if options.with_kind and cells:
            cells[0] = qualified(self.resource, cells[0])
        before = [metadata.get("namespace", "")] if options.with_namespace else []
        after = [labels.get(label, "") for label in options.label_columns]
        if options.show_labels:
            after.append(",".join(f"{key}={value}" for key, value in sorted(labels.items())) or "<none>")
        return before + cells + after


def _text(cell: Any) -> str:
    """Format a cell on one line."""
    if cell is None:
        return "<none>"
    if isinstance(cell, bool):
        return str(cell).lower()
    first, newline, _ = str(cell).partition("\n")
    return first.replace("\t", " ") + ("..." if newline else "")


def table_of(document: JSONObject, now: float) -> JSONObject:
    """Return ``document`` if it is a Table; otherwise build one with names and ages."""
    if document.get("kind") == "Table":
        return document
    items = document.get("items", [document])
    columns = [{"name": "Name"}, {"name": "Age"}]
    rows = [{"cells": [item["metadata"]["name"], _age(item, now)], "object": item} for item in items]
    return {"kind": "Table", "metadata": document["metadata"], "columnDefinitions": columns, "rows": rows}


def _age(obj: JSONObject, now: float) -> str:
    from sextant._shared.kube.apimachinery.meta import parse_rfc3339
    from sextant._shared.kube.apimachinery.table import human_duration

    created = obj["metadata"].get("creationTimestamp")
    return human_duration(now - parse_rfc3339(created)) if created else "<unknown>"

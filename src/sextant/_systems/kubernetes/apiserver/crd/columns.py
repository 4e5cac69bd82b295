"""Table columns of custom resources: the name, then the additionalPrinterColumns or, without any, the age."""

from collections.abc import Callable, Sequence
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.jsonpath import find
from sextant._shared.kube.apimachinery.table import TableColumn, human_duration

_NAME = TableColumn("Name", "string", "name", "Name must be unique within a namespace.")
_AGE: JSONObject = {
    "name": "Age",
    "type": "date",
    "description": "When the object was created.",
    "jsonPath": ".metadata.creationTimestamp",
}


class CustomColumns:
    """The Table columns (``kubectl get`` output) of one CRD version."""

    def __init__(self, listed: Sequence[JSONObject]) -> None:
        self._listed = list(listed) or [_AGE]
        self._find: list[Callable[[JSONObject], list[Any]]] = [_finder(item["jsonPath"]) for item in self._listed]

    def columns(self) -> list[TableColumn]:
        return [
            _NAME,
            *(
                TableColumn(
                    item["name"],
                    item.get("type", "string"),
                    item.get("format", ""),
                    item.get("description")
                    or f"Custom resource definition column (in JSONPath format): {item['jsonPath']}",
                    item.get("priority", 0),
                )
                for item in self._listed
            ),
        ]

    def row(self, obj: JSONObject, now: float) -> list[Any]:
        cells = (
            _cell(item.get("type", "string"), find(obj), now)
            for item, find in zip(self._listed, self._find, strict=True)
        )
        return [meta.name(obj), *cells]


def _finder(path: str) -> Callable[[JSONObject], list[Any]]:
    return lambda obj: find(path, obj)


def _cell(type_: str, found: list[Any], now: float) -> Any:
    """Return the cell of a CRD printer column of type ``type_``, given the JSONPath results ``found``.

    Only the first result is used. Returns None if there is none or it has the wrong type.
    """
    if not found:
        return None
    value = found[0]
    if type_ == "integer":
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
        return int(value) if is_number else None
    if type_ == "number":
        return value if isinstance(value, (int, float)) and not isinstance(value, bool) else None
    if type_ == "boolean":
        return value if isinstance(value, bool) else None
    if type_ == "date":
        return _age(value, now)
    # Of several values that a path with "[*]" finds, the first.
    return _text(value)


def _age(value: Any, now: float) -> str | None:
    if not isinstance(value, str):
        return None
    try:
        return human_duration(now - meta.parse_rfc3339(value))
    except ValueError:
        return "<invalid>"


def _text(value: Any) -> str:
    return value if isinstance(value, str) else orjson.dumps(value).decode()

"""The ``data`` of API responses that grows with the number of series, and is encoded or sent a part at a time."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import orjson

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.label_sets import as_dicts

ITEMS_AT_ONCE: Final = 64


@dataclass(frozen=True, slots=True)
class EncodedJson:
    """A JSON value that is the concatenation of ``pieces``. Joining many would stall the event loop."""

    pieces: Sequence[bytes]


class LabelObjects(Sequence[dict[str, str]]):
    """Label sets as JSON objects, which are built when they are read."""

    def __init__(self, label_sets: Sequence[Labels]) -> None:
        self._label_sets = label_sets

    def __len__(self) -> int:
        return len(self._label_sets)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return as_dicts(self._label_sets[index])
        return dict(self._label_sets[index])


def is_large(data: object) -> bool:
    return type(data) in (EncodedJson, LabelObjects) or (isinstance(data, list) and len(data) > ITEMS_AT_ONCE)


def encode_data(data: Any) -> Iterator[bytes]:
    """Yield the JSON of any ``Answer.data``."""
    if not is_large(data):
        yield orjson.dumps(data)
    elif isinstance(data, EncodedJson):
        yield from data.pieces
    else:
        yield b"["
        for first in range(0, len(data), ITEMS_AT_ONCE):
            if first:
                yield b","
            yield orjson.dumps(data[first : first + ITEMS_AT_ONCE])[1:-1]
        yield b"]"

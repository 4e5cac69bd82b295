"""Parser for OpenMetrics exemplars: ``value # {trace_id="…"} 0.67 1520879607.789``."""

import math
import re
from collections.abc import Mapping
from typing import Final

import numpy as np

from sextant._shared.promlib.columns.columns import ExemplarColumns
from sextant._shared.promlib.model.batch import Exemplar
from sextant._shared.promlib.textparse.columns import ExpositionError
from sextant._shared.promlib.textparse.decoding.exemplars import ExemplarLines
from sextant._shared.promlib.textparse.numbers import number, read_numbers
from sextant._shared.promlib.textparse.series_parser import parse_labels, shown

_EXEMPLAR: Final = re.compile(rb'(\{(?:[^"{}]++|"(?:[^"\\]++|\\.)*+")*+\}) ([^ ]+)(?: ([^ ]+))?', re.DOTALL)
_MARK: Final = b" # "
_MAX_SECONDS: Final = 9e15
"""A later timestamp does not fit into 64 bits of milliseconds, and counts as missing."""


def read_exemplars(text: bytes) -> tuple[bytes, ExemplarColumns]:
    """Split value lines into the text without exemplars, and the parsed exemplars by line number.

    Raises:
        ExpositionError: an exemplar is malformed.

    """
    lines = ExemplarLines()
    numbers = read_numbers(lines.numbers.getvalue(), len(lines.keys)) if lines.split(text) else None
    if numbers is None or (numbers.times is not None and not np.isfinite(numbers.times).all()):
        parse_exemplars(exemplars_apart(text)[1], {})  # raises an error that names the exemplar
        raise ExpositionError("invalid exemplar")
    times = np.zeros(len(lines.keys), "<i8")
    if numbers.times is not None:
        times[numbers.stamped] = np.where(abs(numbers.times) < _MAX_SECONDS, numbers.times, 0) * 1000
    packed = lines.packed(numbers.values.astype("<f8").tobytes(), times.tobytes())
    return lines.samples.getvalue(), ExemplarColumns(np.frombuffer(lines.places.getvalue(), "<i8"), packed)


def exemplars_apart(text: bytes) -> tuple[bytes, dict[int, bytes]]:
    """Split value lines into the text without exemplars, and the exemplars by line number."""
    lines = text.split(b"\n")
    found: dict[int, bytes] = {}
    for place, line in enumerate(lines):
        if _MARK in line:
            lines[place], _, found[place] = line.partition(_MARK)
    return b"\n".join(lines), found


def parse_exemplars(texts: Mapping[int, bytes], known: Mapping[bytes, Exemplar]) -> dict[int, Exemplar]:
    """Parse OpenMetrics exemplars, given as texts by line number, and return them under the same keys.

    ``known`` caches parsed exemplars by their text. A missing timestamp becomes 0.

    Raises:
        ExpositionError: one is malformed.

    """
    return {place: known.get(text) or _parse(text) for place, text in texts.items()}


def _parse(text: bytes) -> Exemplar:
    match = _EXEMPLAR.fullmatch(text)
    if match is None:
        raise ExpositionError(f"expected exemplar labels, value and timestamp while parsing: {shown(text)}")
    try:
        value = number(match[2])
        time = number(match[3]) if match[3] else 0.0
    except ValueError as exc:
        raise ExpositionError(f"invalid number in exemplar while parsing: {shown(text)}") from exc
    if not math.isfinite(time):
        raise ExpositionError(f"invalid exemplar timestamp while parsing: {shown(text)}")
    return Exemplar(parse_labels(match[1]), value, int(time * 1000) if abs(time) < _MAX_SECONDS else 0)

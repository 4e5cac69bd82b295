"""Severity parsing: maps the names and numbers that programs use to OpenTelemetry severities."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from sextant._systems.collector.receivers.stanza.fields import Field
from sextant._systems.collector.receivers.stanza.tolerance import TolerantConfig, tolerate

_NAMES: Final = ("trace", "debug", "info", "warn", "error", "fatal")
ALIASES: Final = {
    f"{name}{step if step > 1 else ''}": 4 * index + step for index, name in enumerate(_NAMES) for step in range(1, 5)
}
TEXTS: Final = {number: name.upper() for name, number in ALIASES.items()}
_OTEL: Final = {**ALIASES, **{str(number): number for number in ALIASES.values()}}
_OTHERS: Final = {
    f"{word}{step if step > 1 else ''}": first + step - 1
    for word, first in (("warning", 13), ("err", 17))
    for step in range(1, 5)
}
_CLASSES: Final = {f"{digit}xx": (100 * digit, 100 * digit + 99) for digit in range(2, 6)}
_MAX_NUMBERS: Final = 100_000


class SeverityBlock(TolerantConfig, frozen=True):
    """The ``severity`` block: the source field, and a mapping in addition to the preset."""

    parse_from: Field | None = None
    preset: str = ""
    mapping: dict[str, Any] = msgspec.field(default_factory=dict)
    overwrite_text: bool = False
    drop_field: bool = False

    def __post_init__(self) -> None:
        self.numbers()

    def numbers(self) -> dict[str, int]:
        """Return the mapping from severity values as they appear in logs to OpenTelemetry severity numbers.

        Raises:
            ValueError: a value is invalid, or ``parse_from`` is missing.

        """
        if self.parse_from is None:
            raise ValueError("missing required field 'parse_from'")
        found = {} if self.preset == "none" else dict(_OTEL)
        if self.preset not in {"none", "otel", "aliases"}:
            found |= _OTHERS
        for name, values in self.mapping.items():
            number = 0 if name == "default" else _OTEL.get(str(name).lower())
            if number is None:
                tolerate(f"unknown severity {name} is taken as default (valid values: default, {', '.join(ALIASES)})")
            for value in values if isinstance(values, list) else [] if values is None else [values]:
                found |= dict.fromkeys(_written(value), number or 0)
        return found


def _written(value: Any) -> Iterator[str]:
    if isinstance(value, str) and value in _CLASSES:
        value = dict(zip(("min", "max"), _CLASSES[value], strict=True))
    if isinstance(value, dict) and all(isinstance(value.get(key), int) for key in ("min", "max")):
        least, maximum = sorted((value["min"], value["max"]))
        if maximum - least > _MAX_NUMBERS:
            raise ValueError(f"a range of severities has more than {_MAX_NUMBERS} numbers: {least} to {maximum}")
        yield from map(str, range(least, maximum + 1))
    elif isinstance(value, str | int) and not isinstance(value, bool):
        yield str(value).lower()
    else:
        raise ValueError(f"type {type(value).__name__} cannot be parsed as a severity")

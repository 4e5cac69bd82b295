"""Translation of OpenTelemetry metric and attribute names to Prometheus names."""

import re
from dataclasses import dataclass
from enum import Enum
from typing import Final

UNITS: Final = {
    "d": "days", "h": "hours", "min": "minutes", "s": "seconds", "ms": "milliseconds", "us": "microseconds",
    "ns": "nanoseconds",
    "By": "bytes", "KiBy": "kibibytes", "MiBy": "mebibytes", "GiBy": "gibibytes", "TiBy": "tibibytes",
    "KBy": "kilobytes", "MBy": "megabytes", "GBy": "gigabytes", "TBy": "terabytes",
    "m": "meters", "V": "volts", "A": "amperes", "J": "joules", "W": "watts", "g": "grams",
    "Cel": "celsius", "Hz": "hertz", "1": "", "%": "percent",
}  # fmt: skip
PER_UNITS: Final = {"s": "second", "m": "minute", "h": "hour", "d": "day", "w": "week", "mo": "month", "y": "year"}

_WORDS: Final = re.compile(r"[a-zA-Z0-9:]+")
_WORDS_AND_UNDERSCORES: Final = re.compile(r"[a-zA-Z0-9:_]+")
_NO_WORDS: Final = re.compile(r"[^a-zA-Z0-9:]+")
_NO_LABEL_CHARACTER: Final = re.compile(r"[^a-zA-Z0-9]")
_NO_LABEL_CHARACTERS: Final = re.compile(r"[^a-zA-Z0-9]+")
_LABEL_BYTES: Final = re.sub(rb"[^a-zA-Z0-9]", b"_", bytes(range(256)))


class TranslationError(ValueError):
    """A name is empty or invalid after translation."""


class MetricKind(Enum):
    """The type of an OTLP metric (counter, gauge or other), which determines the suffix of its Prometheus name."""

    GAUGE = 0
    COUNTER = 1
    """A monotonic sum."""
    OTHER = 2


@dataclass(frozen=True, slots=True)
class Translation:
    """Options for name translation. The defaults are Prometheus'."""

    escapes: bool = True
    """Replace characters outside the legacy character set."""
    adds_suffixes: bool = True
    """Append unit and type suffixes to metric names."""
    adds_key: bool = True
    """Prefix ``key`` to label names that begin with a single underscore."""
    keeps_underscores: bool = True
    """Preserve consecutive underscores in label names."""

    def metric(self, name: str, unit: str, kind: MetricKind) -> str:
        """Translate an OTLP metric name to a Prometheus name. ``unit`` and ``kind`` determine its suffixes.

        Raises:
            TranslationError: the result is empty or invalid.

        """
        if not self.escapes:
            return _with_suffixes(name, unit, kind) if self.adds_suffixes else name
        found = _escaped(name, unit, kind) if self.adds_suffixes else "_".join(_WORDS_AND_UNDERSCORES.findall(name))
        if found[:1].isdigit():
            found = f"_{found}"
        if not found:
            raise TranslationError(f'normalization for metric "{name}" resulted in empty name')
        if found != name and not found.strip("_"):
            raise TranslationError(f'normalization for metric "{name}" resulted in invalid name "{found}"')
        return found

    def label(self, name: str) -> str:
        """Translate an OTLP attribute name to a Prometheus label name.

        Raises:
            TranslationError: the result is empty or invalid.

        """
        if name.isascii() and name[:1].isalpha() and self.escapes and self.keeps_underscores:
            return name.encode().translate(_LABEL_BYTES).decode()  # the usual case, without regular expressions
        if not name:
            raise TranslationError("label name is empty")
        if not self.escapes:
            if not name.strip("_"):
                raise TranslationError(f'label name "{name}" contains only underscores')
            return name
        if self.keeps_underscores:
            found = _NO_LABEL_CHARACTER.sub("_", name)
        elif len(name) >= 4 and name.startswith("__") and name.endswith("__"):
            found = f"__{_NO_LABEL_CHARACTERS.sub('_', name[2:-2])}__"
        else:
            found = _NO_LABEL_CHARACTERS.sub("_", name)
        if found[0].isdigit():
            found = f"key_{found}"
        elif self.adds_key and found.startswith("_") and not found.startswith("__"):
            found = f"key{found}"
        if not found.strip("_"):
            raise TranslationError(f'normalization for label name "{name}" resulted in invalid name "{found}"')
        return found


def unit_name(unit: str, *, escapes: bool = True) -> str:
    """Translate an OTLP unit to its Prometheus form: ``By/s`` becomes ``bytes_per_second``."""
    parts = filter(None, map(_clean, _unit_parts(unit)) if escapes else _unit_parts(unit))
    return "_".join(parts).removeprefix("_").removesuffix("_")


def _unit_parts(unit: str) -> tuple[str, str]:
    """Split an OTLP unit at its slash and translate both parts: ``By/s`` gives ``bytes`` and ``per_second``.

    A part with an annotation in braces is ignored.
    """
    main, _, per = (part.strip() for part in unit.partition("/"))
    main = "" if "{" in main or "}" in main else UNITS.get(main, main)
    per = "" if "{" in per or "}" in per else PER_UNITS.get(per, per)
    return main, f"per_{per}" if per else ""


def _clean(unit: str) -> str:
    return _NO_WORDS.sub("_", unit).removeprefix("_")


def _escaped(name: str, unit: str, kind: MetricKind) -> str:
    words = _WORDS.findall(name)
    main, per = map(_clean, _unit_parts(unit))
    per = "" if per == "per_" else per.removesuffix("_")
    found = [main if main not in words else "", per if per not in words else ""]
    if found[1]:
        found[0] = found[0].removesuffix("_")
    words += filter(None, found)
    if kind is MetricKind.COUNTER:
        words = [*(word for word in words if word != "total"), "total"]
    elif kind is MetricKind.GAUGE and unit == "1":
        words = [*(word for word in words if word != "ratio"), "ratio"]
    return "_".join(words)


def _with_suffixes(name: str, unit: str, kind: MetricKind) -> str:
    """Append unit and type suffixes to an unescaped metric name. A suffix that is already present moves to the end."""
    main, per = _unit_parts(unit)
    last = "total" if kind is MetricKind.COUNTER else "ratio" if kind is MetricKind.GAUGE and unit == "1" else ""
    for suffix in filter(None, (last, per)):
        if name.endswith(suffix) and len(name) > len(suffix) + 1:
            name = name[: -len(suffix) - 1]
    if main and not name.endswith(main):
        name = f"{name}_{main}"
    return "_".join(filter(None, (name, per, last)))

"""Dimensions: the span, event and resource attributes that span metrics are grouped by."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config
from sextant._systems.collector.connectors.span_metrics.series_keys import SeriesKeyReader
from sextant._systems.collector.wireplan.nodes import Matcher

OWN: Final = ("service.name", "span.kind", "status.code", "span.name", "collector.instance.id")


class Dimension(Config, frozen=True):
    """A dimension: one attribute with an optional default, or all attributes whose names match ``glob``."""

    name: str = ""
    default: str | None = None
    glob: str = ""


def glob(text: str) -> Regex:
    """Compile a glob for names: ``*`` matches within one dot-separated part, ``**`` matches anything.

    Raises:
        ValueError: brackets do not match.

    """
    parts: list[str] = []
    index = depth = 0
    while index < len(text):
        char = text[index]
        if text.startswith("**", index):
            parts.append(".*")
            index += 1
        elif char in "*?":
            parts.append("[^.]*" if char == "*" else "[^.]")
        elif char == "[" and "]" in text[index + 1 :]:
            end = text.index("]", index + 1)
            parts.append("[" + text[index + 1 : end].replace("!", "^", 1).replace("\\", "\\\\") + "]")
            index = end
        elif char in "{}" or (char == "," and depth):
            depth += {"{": 1, "}": -1, ",": 0}[char]
            parts.append({"{": "(?:", "}": ")", ",": "|"}[char])
        else:
            parts.append(char if char.isalnum() or char == "_" else f"\\{char}")
        index += 1
    try:
        return Regex("".join(parts))
    except PatternError as error:
        raise ValueError(f'invalid dimension glob "{text}": {error}') from error


def check(dimensions: Sequence[Dimension]) -> None:
    """Validate the dimensions, rejecting any that could select the same attribute twice.

    Raises:
        ValueError: dimensions overlap, or one does not have exactly one of ``name`` and ``glob``.

    """
    names, globs = set(OWN), {dimension.glob: glob(dimension.glob) for dimension in dimensions if dimension.glob}
    for dimension in dimensions:
        if dimension.name and dimension.glob:
            raise ValueError(
                f'dimension entry must set only one of `name` or `glob`, got both: name="{dimension.name}" '
                f'glob="{dimension.glob}"'
            )
        if not dimension.name and not dimension.glob:
            raise ValueError("dimension entry must set one of `name` or `glob`")
        if dimension.glob and dimension.default is not None:
            raise ValueError(f'`default` is not supported on `glob` dimension "{dimension.glob}"')
        if dimension.name in names:
            raise ValueError(f'duplicate dimension name "{dimension.name}"')
        names |= {dimension.name} - {""}
    for name in sorted(names):
        for text, pattern in globs.items():
            if pattern.fullmatch(name):
                raise ValueError(f'duplicate dimension name "{name}" conflicting with glob "{text}"')


class Dimensions:
    """Looks up the values of the configured dimensions in span, event and resource attributes."""

    def __init__(self, dimensions: Sequence[Dimension]) -> None:
        self._named = [
            (dimension.name, None if dimension.default is None else AnyValue(string_value=dimension.default))
            for dimension in dimensions
            if dimension.name
        ]
        self._globs = [glob(dimension.glob) for dimension in dimensions if dimension.glob]
        self._by_glob = Matcher(lambda key: any(pattern.fullmatch(key) for pattern in self._globs))

    def __bool__(self) -> bool:
        return bool(self._named or self._globs)

    def key_reader(self, *, counts_events: bool) -> SeriesKeyReader:
        """Return a reader of series keys that include these dimensions."""
        globs = self._by_glob if self._globs else None
        return SeriesKeyReader([name for name, _ in self._named], globs, counts_events)

    def read(self, *owners: Any) -> Iterator[tuple[str, AnyValue]]:
        """Yield each dimension's name and value, from the first attribute list in ``owners`` that has the attribute."""
        if not self:
            return
        pairs = {pair.key: pair for owner in reversed(owners) for pair in reversed(owner[:])}
        for name, default in self._named:
            value = pairs[name].value if name in pairs else default
            if value is not None:
                yield name, value
        if self._globs:
            yield from ((name, pairs[name].value) for name in sorted(filter(self._by_glob.matches, pairs)))

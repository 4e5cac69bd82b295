"""The ``include`` and ``exclude`` matching that several processors share."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Literal

import msgspec

from sextant.foundation.regex import PatternError, Regex
from sextant.telemetry.component import Config, Signal
from sextant.telemetry.ottl.comparison import compare
from sextant.telemetry.ottl.context import Context
from sextant.telemetry.ottl.paths.traces import KINDS
from sextant.telemetry.ottl.values import Map, get_value, to_text

Predicate = Callable[[Context], bool]
MatchType = Literal["strict", "regexp"]
SPAN_KINDS: Final = tuple(f"SPAN_KIND_{name.upper()}" for name in KINDS)
_SPAN_ONLY: Final = ("services", "span_names", "span_kinds")
_LOG_ONLY: Final = ("log_bodies", "log_severity_texts", "log_severity_number")
_COMMON: Final = ("attributes", "libraries", "resources")
_FIELDS: Final = {
    Signal.TRACES: (*_SPAN_ONLY, *_COMMON),
    Signal.LOGS: (*_LOG_ONLY, *_COMMON),
    Signal.METRICS: ("metric_names", "resources"),
}


class RegexpOptions(Config, frozen=True):
    """Upstream's regular expression cache options, which are accepted but not needed."""

    cacheenabled: bool = False
    cachemaxnumentries: int = 0


class AttributeMatch(Config, frozen=True):
    """An attribute to match. The key must be present and, if ``value`` is given, have that value."""

    key: str
    value: Any = None


class LibraryMatch(Config, frozen=True):
    """An instrumentation scope to match. An omitted version matches any, and an empty one only a missing version."""

    name: str
    version: str | None = None


class SeverityMatch(Config, frozen=True):
    """Matches log records by a minimum severity. ``match_undefined`` also matches records that have none."""

    min: int = 0
    match_undefined: bool = False


class MatchProperties(Config, frozen=True):
    """The criteria of an ``include`` or ``exclude`` filter.

    Every list that is set must match. A list matches if any element does, except that attributes must all match.
    """

    match_type: MatchType
    regexp: RegexpOptions | None = None
    services: list[str] = msgspec.field(default_factory=list)
    span_names: list[str] = msgspec.field(default_factory=list)
    span_kinds: list[str] = msgspec.field(default_factory=list)
    log_bodies: list[str] = msgspec.field(default_factory=list)
    log_severity_texts: list[str] = msgspec.field(default_factory=list)
    log_severity_number: SeverityMatch | None = None
    metric_names: list[str] = msgspec.field(default_factory=list)
    attributes: list[AttributeMatch] = msgspec.field(default_factory=list)
    resources: list[AttributeMatch] = msgspec.field(default_factory=list)
    libraries: list[LibraryMatch] = msgspec.field(default_factory=list)

    def check(self, signal: Signal) -> None:
        """Check that the properties apply to ``signal``.

        Raises:
            ValueError: one does not, or none is set.

        """
        given = [name for names in _FIELDS.values() for name in names if getattr(self, name)]
        for name in given:
            if name not in _FIELDS[signal]:
                raise ValueError(f"{name} should not be specified for {signal}")
        if not given:
            raise ValueError(f"at least one of {', '.join(_FIELDS[signal])} field must be specified")
        unknown = set(self.span_kinds) - set(SPAN_KINDS) if self.match_type == "strict" else set()
        if unknown:
            raise ValueError(
                "span_kinds string must match one of the standard span kinds when match_type=strict:"
                f" {', '.join(SPAN_KINDS)}"
            )


def text_test(texts: Sequence[str], match_type: str) -> Callable[[str], bool]:
    """Return a predicate that matches strings against ``texts``, exactly or as unanchored regular expressions.

    Raises:
        ValueError: a regular expression is invalid.

    """
    if match_type == "strict":
        return frozenset(texts).__contains__
    try:
        patterns = [Regex(text) for text in texts]
    except PatternError as error:
        raise ValueError(str(error)) from error
    return lambda text: any(pattern.search(text) for pattern in patterns)


def attributes_test(wanted: Iterable[AttributeMatch], match_type: str) -> Callable[[Any], bool]:
    """Return a predicate that is true if an attribute list has all the wanted attributes."""
    tests: list[tuple[str, Callable[[Any], bool]]] = []
    for matcher in wanted:
        if not matcher.key:
            raise ValueError("can't have empty key in the list of attributes")
        if matcher.value is None:
            tests.append((matcher.key, lambda _: True))
        elif match_type == "strict":
            tests.append((matcher.key, _equals(matcher.value)))
        elif isinstance(matcher.value, str):
            tests.append((matcher.key, _as_text(text_test([matcher.value], match_type))))
        else:
            raise ValueError(f'match_type=regexp for "{matcher.key}" only supports Str, but found {matcher.value}')

    def matches(pairs: Any) -> bool:
        attributes = Map(pairs)
        for key, test in tests:
            found = attributes.find(key)
            if found is None or not test(get_value(found)):
                return False
        return True

    return matches


def _equals(wanted: Any) -> Callable[[Any], bool]:
    return lambda value: type(value) is type(wanted) and compare(value, "==", wanted)


def _as_text(test: Callable[[str], bool]) -> Callable[[Any], bool]:
    return lambda value: isinstance(value, str | bool | int | float) and test(to_text(value))


def item_test(properties: MatchProperties, signal: Signal) -> Predicate:
    """Return a predicate that is true if a span, metric or log record has the properties."""
    kind = properties.match_type
    tests: list[Predicate] = []
    for names, read in (
        (properties.services, lambda c: to_text(Map(c.resource.attributes).get("service.name"))),
        (properties.span_names, lambda c: c.span.name),
        (properties.span_kinds, lambda c: SPAN_KINDS[c.span.kind]),
        (properties.log_bodies, lambda c: to_text(get_value(c.log.body))),
        (properties.log_severity_texts, lambda c: c.log.severity_text),
        (properties.metric_names, lambda c: c.metric.name),
    ):
        if names:
            tests.append(_on(read, text_test(names, kind)))
    if properties.resources:
        tests.append(_on(lambda c: c.resource.attributes, attributes_test(properties.resources, kind)))
    if properties.attributes:
        of_item = (lambda c: c.span.attributes) if signal is Signal.TRACES else (lambda c: c.log.attributes)
        tests.append(_on(of_item, attributes_test(properties.attributes, kind)))
    if properties.libraries:
        tests.append(_on(lambda c: c.scope, _library_test(properties.libraries, kind)))
    if properties.log_severity_number is not None:
        tests.append(_severity_test(properties.log_severity_number))
    return lambda context: all(test(context) for test in tests)


def _on(read: Callable[[Context], Any], test: Callable[[Any], bool]) -> Predicate:
    return lambda context: test(read(context))


def _library_test(wanted: Sequence[LibraryMatch], match_type: str) -> Callable[[Any], bool]:
    tests = [
        (
            text_test([matcher.name], match_type),
            None if matcher.version is None else _version_test(matcher.version, match_type),
        )
        for matcher in wanted
    ]
    return lambda scope: any(
        name(scope.name) and (version is None or version(scope.version)) for name, version in tests
    )


def _version_test(wanted: str, match_type: str) -> Callable[[str], bool]:
    return text_test([wanted], match_type if wanted else "strict")


def _severity_test(wanted: SeverityMatch) -> Predicate:
    def matches(context: Context) -> bool:
        severity = context.log.severity_number
        return wanted.match_undefined if not severity else bool(severity >= wanted.min)

    return matches


def chosen(include: MatchProperties | None, exclude: MatchProperties | None, signal: Signal) -> Predicate | None:
    """Return a predicate for the items that match ``include`` and do not match ``exclude``.

    Return None if neither filter is set, so that every item is selected.
    """
    if include is None and exclude is None:
        return None
    wanted = None if include is None else item_test(include, signal)
    unwanted = None if exclude is None else item_test(exclude, signal)
    return lambda context: (wanted is None or wanted(context)) and not (unwanted is not None and unwanted(context))

"""The ``include`` and ``exclude`` matching that several processors share."""

from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any, Final, Literal, cast

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config, Signal
from sextant._systems.collector.ottl.comparison import compare
from sextant._systems.collector.ottl.compiler import Compiler
from sextant._systems.collector.ottl.context import Context, Getter
from sextant._systems.collector.ottl.paths.traces import KINDS
from sextant._systems.collector.ottl.statements import Parser
from sextant._systems.collector.ottl.values import Map, get_value, to_text
from sextant._systems.collector.processors.ottl_environment import TIMELESS
from sextant._systems.collector.wireplan.compiler import ROLES, PlanCompiler
from sextant._systems.collector.wireplan.nodes import Junction, Matcher, Node, Not, TextMatches, node_of
from sextant._systems.collector.wireplan.paths import Present

type Predicate = Callable[[Context], bool]
MatchType = Literal["strict", "regexp"]
SPAN_KINDS: Final = tuple(f"SPAN_KIND_{name.upper()}" for name in KINDS)
ITEM_CONTEXTS: Final = {Signal.TRACES: "span", Signal.METRICS: "metric", Signal.LOGS: "log"}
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
    return Matcher(lambda text: any(pattern.search(text) for pattern in patterns)).matches


def _value_tests(wanted: Iterable[AttributeMatch], match_type: str) -> list[tuple[str, Callable[[Any], bool]]]:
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
    return tests


def attributes_test(wanted: Iterable[AttributeMatch], match_type: str) -> Callable[[Any], bool]:
    """Return a predicate that is true if an attribute list has all the wanted attributes."""
    tests = _value_tests(wanted, match_type)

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


def item_test(properties: MatchProperties, signal: Signal, *, is_planned: bool = False) -> Predicate:
    """Return a predicate that is true if a span, metric or log record has the properties.

    It takes an OTTL context or, with ``is_planned``, the cursor of a wire plan.
    """
    kind, item = properties.match_type, ITEM_CONTEXTS[signal]
    read = Parser(item, {}, TIMELESS, compiler=PlanCompiler if is_planned else Compiler).value
    tests: list[Predicate] = []
    for names, path in (
        (properties.services, 'resource.attributes["service.name"]'),
        (properties.span_names, "span.name"),
        (properties.span_kinds, "span.kind.deprecated_string"),
        (properties.log_bodies, "log.body"),
        (properties.log_severity_texts, "log.severity_text"),
        (properties.metric_names, "metric.name"),
    ):
        if names:
            test = text_test(names, kind)
            tests.append(
                _test_of(TextMatches(node_of(read(path)), Matcher(test))) if is_planned else _text_at(read(path), test)
            )
    for owner, wanted in (("resource", properties.resources), (item, properties.attributes)):
        if is_planned:
            tests += [_present(Present(ROLES[owner], key).get, test) for key, test in _value_tests(wanted, kind)]
        elif wanted:
            tests.append(_on(attrgetter(f"{owner}.attributes"), attributes_test(wanted, kind)))
    if properties.libraries:
        tests.append(_library_test(properties.libraries, kind, read("scope.name"), read("scope.version")))
    if properties.log_severity_number is not None:
        tests.append(_severity_test(properties.log_severity_number, read("log.severity_number")))
    return _all(tests, is_planned=is_planned)


def _test_of(node: Node) -> Predicate:
    return cast("Predicate", node.test)


def _all(tests: Sequence[Predicate], *, is_planned: bool) -> Predicate:
    if len(tests) == 1:
        return tests[0]
    if is_planned:
        return _test_of(Junction([node_of(test) for test in tests], deciding=False))
    return lambda context: all(test(context) for test in tests)


def negated(test: Predicate, *, is_planned: bool) -> Predicate:
    """Return the opposite of a predicate. ``is_planned`` is as for ``item_test``."""
    return _test_of(Not(node_of(test))) if is_planned else lambda context: not test(context)


def _on(read: Getter, test: Callable[[Any], bool]) -> Predicate:
    return lambda context: test(read(context))


def _text_at(read: Getter, test: Callable[[str], bool]) -> Predicate:
    return lambda context: test(value if type(value := read(context)) is str else to_text(value))


def _present(read: Callable[[Any], Any], test: Callable[[Any], bool]) -> Predicate:
    return lambda context: (found := read(context)) is not None and test(found[0])


def _library_test(wanted: Sequence[LibraryMatch], match_type: str, name_of: Getter, version_of: Getter) -> Predicate:
    tests = [
        (
            text_test([matcher.name], match_type),
            None if matcher.version is None else _version_test(matcher.version, match_type),
        )
        for matcher in wanted
    ]
    return lambda context: any(
        name(name_of(context)) and (version is None or version(version_of(context))) for name, version in tests
    )


def _version_test(wanted: str, match_type: str) -> Callable[[str], bool]:
    return text_test([wanted], match_type if wanted else "strict")


def _severity_test(wanted: SeverityMatch, read: Getter) -> Predicate:
    def matches(context: Context) -> bool:
        severity = read(context)
        return wanted.match_undefined if not severity else bool(severity >= wanted.min)

    return matches


def chosen(
    include: MatchProperties | None, exclude: MatchProperties | None, signal: Signal, *, is_planned: bool = False
) -> Predicate | None:
    """Return a predicate for the items that match ``include`` and do not match ``exclude``.

    Return None if neither filter is set, so that every item is selected. ``is_planned`` is as for ``item_test``.
    """
    if include is None and exclude is None:
        return None
    tests = [] if include is None else [item_test(include, signal, is_planned=is_planned)]
    if exclude is not None:
        tests.append(negated(item_test(exclude, signal, is_planned=is_planned), is_planned=is_planned))
    return _all(tests, is_planned=is_planned)

"""The contexts: which paths and enums a statement may use, and how a path is looked up."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NoReturn

from sextant._systems.collector.ottl.context import Expression
from sextant._systems.collector.ottl.errors import GrammarError
from sextant._systems.collector.ottl.paths import fields
from sextant._systems.collector.ottl.paths.client_metadata import SENDER_PATHS
from sextant._systems.collector.ottl.paths.fields import CACHE, Entry
from sextant._systems.collector.ottl.paths.logs import LOG, LOG_ENUMS
from sextant._systems.collector.ottl.paths.metrics import DATA_POINT, EXEMPLAR, METRIC, METRIC_ENUMS, POINT_ENUMS
from sextant._systems.collector.ottl.paths.traces import SPAN, SPAN_ENUMS, SPAN_EVENT
from sextant._systems.collector.ottl.syntax import Node, Path, Segment

SENDER: Final = "otelcol"
_PAGES: Final = "https://github.com/open-telemetry/opentelemetry-collector-contrib/tree/main/pkg/ottl/contexts/ottl"

RESOURCE: Final[dict[str, Entry]] = {
    "attributes": fields.attributes("resource.attributes"),
    "dropped_attributes_count": fields.number("resource", "dropped_attributes_count"),
    "schema_url": fields.text("resource_holder", "schema_url"),
}
SCOPE: Final[dict[str, Entry]] = {
    "name": fields.text("scope", "name"),
    "version": fields.text("scope", "version"),
    "attributes": fields.attributes("scope.attributes"),
    "dropped_attributes_count": fields.number("scope", "dropped_attributes_count"),
    "schema_url": fields.text("scope_holder", "schema_url"),
}


@dataclass(frozen=True, slots=True)
class ContextPaths:
    """The paths, such as ``span.name``, of one OTTL context.

    ``around`` lists the enclosing contexts, innermost first.
    """

    name: str
    title: str
    whole: Entry
    around: tuple[str, ...] = ()
    enums: dict[str, int] = field(default_factory=dict)

    @property
    def names(self) -> tuple[str, ...]:
        return (self.name, *self.around)


_OUTER: Final = ("scope", "instrumentation_scope", "resource", SENDER)

CONTEXTS: Final = {
    context.name: context
    for context in (
        ContextPaths(SENDER, "OTelCol", SENDER_PATHS),
        ContextPaths("resource", "Resource", fields.message("resource", RESOURCE), (SENDER,)),
        ContextPaths("scope", "Instrumentation Scope", fields.message("scope", SCOPE), _OUTER[1:]),
        ContextPaths("instrumentation_scope", "Instrumentation Scope", fields.message("scope", SCOPE), _OUTER[2:]),
        ContextPaths("span", "Span", fields.message("span", SPAN), _OUTER, SPAN_ENUMS),
        ContextPaths("spanevent", "SpanEvent", fields.message("event", SPAN_EVENT), ("span", *_OUTER), SPAN_ENUMS),
        ContextPaths("metric", "Metric", fields.message("metric", METRIC), _OUTER, METRIC_ENUMS),
        ContextPaths("datapoint", "DataPoint", fields.message("point", DATA_POINT), ("metric", *_OUTER), POINT_ENUMS),
        ContextPaths(
            "exemplar",
            "Exemplar",
            fields.message("exemplar", EXEMPLAR),
            ("datapoint", "metric", *_OUTER),
            POINT_ENUMS,
        ),
        ContextPaths("log", "Log", fields.message("log", LOG), _OUTER, LOG_ENUMS),
    )
}


def owner_of(path: Path, context: ContextPaths) -> tuple[ContextPaths, Sequence[Segment]]:
    """Return the context that a path belongs to, and its segments after that context's name."""
    first = path.segments[0]
    owner = CONTEXTS[first.name] if first.name in context.names and not first.keys else context
    return owner, path.segments[1:] if owner.name == first.name and not first.keys else path.segments


def find(path: Path, context: ContextPaths, compile_key: Callable[[Node], Expression]) -> Expression:
    """Resolve an OTTL ``path`` to its getter and setter. A path without a context prefix belongs to ``context``.

    ``compile_key`` compiles the path's index keys.
    """
    first = path.segments[0]
    owner, rest = owner_of(path, context)
    if rest and rest[0].name == "cache" and owner is context:
        return _walk(path, CACHE, rest[0], rest[1:], owner, compile_key)
    if rest and rest[0].name == "cache" and owner.name != SENDER:
        raise GrammarError(
            f'access to cache must be performed using the same context, please replace "{path}" with'
            f' "{context.name}{str(path).removeprefix(first.name)}"',
            rest[0].offset,
        )
    entry = owner.whole
    if not rest:
        return entry.whole or _fail(path, first, owner)
    return _walk(path, _next(path, entry, rest[0], owner), rest[0], rest[1:], owner, compile_key)


def _walk(
    path: Path,
    entry: Entry,
    segment: Segment,
    rest: Sequence[Segment],
    owner: ContextPaths,
    compile_key: Callable[[Node], Expression],
) -> Expression:
    if segment.keys:
        if entry.by_keys is None:
            raise GrammarError(
                f'the keys indexing "{segment.name}" were not used by the context - this likely means you are trying'
                " to index a path that does not support indexing",
                segment.offset,
            )
        if rest:
            raise _extra(rest[0])
        return entry.by_keys([compile_key(key) for key in segment.keys])
    if rest:
        if not entry.fields:
            raise _extra(rest[0])
        return _walk(path, _next(path, entry, rest[0], owner), rest[0], rest[1:], owner, compile_key)
    return entry.whole or _fail(path, segment, owner)


def _next(path: Path, entry: Entry, segment: Segment, owner: ContextPaths) -> Entry:
    found = entry.fields.get(segment.name)
    return _fail(path, segment, owner) if found is None else found


def _extra(segment: Segment) -> GrammarError:
    return GrammarError(
        f'the path section "{segment.name}" was not used by the context - this likely means you are using extra path'
        " sections",
        segment.offset,
    )


def _fail(path: Path, segment: Segment, owner: ContextPaths) -> NoReturn:
    raise GrammarError(
        f'segment "{segment.name}" from path "{path}" is not a valid path nor a valid OTTL keyword for the'
        f" {owner.title} context - review {_PAGES}{owner.name} to see all valid paths",
        segment.offset,
    )

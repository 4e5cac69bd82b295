"""OTTL context inference from the paths, functions and enums that statements use."""

from collections.abc import Callable, Sequence
from typing import Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._systems.collector.ottl.errors import ParseError
from sextant._systems.collector.ottl.parser import parse_condition, parse_statement
from sextant._systems.collector.ottl.paths.contexts import CONTEXTS
from sextant._systems.collector.ottl.signature import Functions
from sextant._systems.collector.ottl.syntax import Hints

# the innermost first: it knows the paths of those around it
PRIORITY: Final = (
    "log",
    "exemplar",
    "datapoint",
    "metric",
    "spanevent",
    "span",
    "scope",
    "instrumentation_scope",
    "resource",
    "otelcol",
)


def infer(
    candidates: Sequence[str],
    functions: Callable[[str], Functions],
    statements: Sequence[str] = (),
    conditions: Sequence[str] = (),
) -> str:
    """Infer the OTTL context: return the name among ``candidates`` that supports all statements and conditions.

    Raises:
        ParseError: a statement or condition is invalid, or no context supports them all.

    """
    hints = _hints(statements, conditions)
    names = {path.segments[0].name for path in hints.paths}
    found = next((name for name in PRIORITY if name in names), "")
    known = "[" + " ".join(f'"{name}"' for name in candidates) + "]"
    texts = f"statements {_listed(statements)} and conditions {_listed(conditions)}"
    if not found:
        raise ParseError(
            f"unable to infer context from {texts}, path's first segment must be a valid context name {known}, and at"
            " least one context must be capable of parsing all statements"
        )
    found = "scope" if found == "instrumentation_scope" else found
    problem = f'inferred context "{found}" is not a valid candidate'
    for name in (found, *(inner for inner in candidates if found in CONTEXTS[inner].around)):
        if name not in candidates:
            continue
        missing = _missing(hints, name, functions(name))
        if not missing:
            return name
        problem = missing if name == found else problem
    raise ParseError(f"unable to infer a valid context ({known}) from {texts}: {problem}")


def _hints(statements: Sequence[str], conditions: Sequence[str]) -> Hints:
    hints = Hints()
    for text in statements:
        tree = parse_statement(text)
        hints.collect(tree.editor)
        if tree.condition is not None:
            hints.collect(tree.condition)
    for text in conditions:
        hints.collect(parse_condition(text))
    return hints


def _missing(hints: Hints, context: str, functions: Functions) -> str:
    for function in sorted(hints.functions - functions.keys()):
        return f'inferred context "{context}" does not support the function "{function}"'
    for symbol in sorted(hints.symbols - CONTEXTS[context].enums.keys() - functions.keys()):
        return f'inferred context "{context}" does not support the enum symbol "{symbol}"'
    return ""


def _listed(texts: Sequence[str]) -> str:
    return f"[{' '.join(map(quote, texts))}]"

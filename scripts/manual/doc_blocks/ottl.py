"""OTTL's paths and functions, from their declarations."""

from collections.abc import Iterator

from doc_blocks import names, table
from sextant._systems.collector.ottl.functions.standard import converters_for, functions_for
from sextant._systems.collector.ottl.paths.contexts import CONTEXTS
from sextant._systems.collector.ottl.paths.fields import Entry
from sextant._systems.collector.ottl.signature import Function


def paths() -> str:
    rows = [(f"`{name}`", names(_paths_below(context.whole))) for name, context in CONTEXTS.items()]
    return table(["Context", "Paths"], rows)


def _paths_below(entry: Entry) -> Iterator[str]:
    for name, field in sorted(entry.fields.items()):
        if field.whole or field.by_keys:
            yield name
        yield from (f"{name}.{path}" for path in _paths_below(field))


def editors() -> str:
    functions = functions_for("span")
    return "\n".join(_item(functions[name]) for name in sorted(functions.keys() - converters_for("span").keys()))


def converters() -> str:
    return "\n".join(_item(function) for _, function in sorted(converters_for("span").items()))


def _item(function: Function) -> str:
    parameters = [f"[{one.name}]" if one.is_optional else one.name for one in function.parameters]
    return f"- `{function.name}({', '.join(parameters)})`"

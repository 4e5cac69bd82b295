"""Substitution of variables such as ``$(params.name)``. It is not recursive, and leaves unknown ones to the shell."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from sextant._cluster.addons.pipelines.model.runs import RunError

Value = str | list[str] | dict[str, str]
Variables = Mapping[str, Value]
"""Values by their dotted names."""

MAX_INSERTED = 4 << 20
_VALUES = ("value", "default")  # in an object below these, "description" is a key like any other
VARIABLE = re.compile(r"""\$\(([a-z]++(?:\.[\w-]++|\['[\w.-]++'\]|\["[\w.-]++"\])++)(?:\[(\*|[0-9]{1,9})\])?\)""")


def name_of(use: re.Match[str]) -> str:
    name = re.sub(r"""\[['"]([\w.-]+)['"]\]""", r".\1", use[1])
    return name.removeprefix("inputs.") if name.startswith("inputs.params.") else name


def names_in(document: Any, prefix: str = "") -> Iterator[str]:
    """Yield the names of the ``$(...)`` variables in ``document`` that begin with ``prefix``.

    Descriptions are skipped.
    """
    if isinstance(document, str):
        yield from (name for name in map(name_of, VARIABLE.finditer(document)) if name.startswith(prefix))
    elif isinstance(document, dict):
        for key, value in document.items():
            if key != "description":
                yield from names_in([*value.values()] if key in _VALUES and isinstance(value, dict) else value, prefix)
    elif isinstance(document, list):
        for item in document:
            yield from names_in(item, prefix)


def look_up(name: str, variables: Variables) -> Value | None:
    """Return the value of a Tekton variable, or None. ``NAME.KEY`` selects a key of an object variable."""
    if name in variables:
        return variables[name]
    whole, _, key = name.rpartition(".")
    return found.get(key) if isinstance(found := variables.get(whole), dict) else None


def substitute(document: Any, variables: Variables, aliases: Mapping[str, str] | None = None) -> Any:
    """Return ``document`` with its Tekton ``$(...)`` variables replaced by their values.

    A reference to an array or object must be the whole string; arrays are spread in lists. A variable in ``aliases`` is
    renamed to the name given there instead, keeping its index or key.
    """
    return _Substitution(variables, aliases or {}).apply(document)


def substitute_value(value: Value, variables: Variables) -> Value:
    """Substitute ``$(...)`` variables in the value of a parameter or result."""
    filled: Value = substitute({"value": value}, variables)["value"]
    return filled


class _Substitution:
    def __init__(self, variables: Variables, aliases: Mapping[str, str]) -> None:
        self._aliases = aliases
        self._variables = variables
        self._inserted = 0

    def apply(self, node: Any, *, takes_structure: bool = True) -> Any:
        if isinstance(node, dict):
            return {key: self._field(key, value) for key, value in node.items()}
        if isinstance(node, list):
            return [element for item in node for element in self._spread(item)]
        if not isinstance(node, str):
            return node
        alone = VARIABLE.fullmatch(node) if takes_structure else None
        return self._value(alone) if alone else VARIABLE.sub(self._text, node)

    def _field(self, key: str, value: Any) -> Any:
        if key in _VALUES and isinstance(value, dict):
            return {name: self.apply(one, takes_structure=False) for name, one in value.items()}
        return value if key == "description" else self.apply(value, takes_structure=key in _VALUES)

    def _spread(self, item: Any) -> list[Any]:
        done = self.apply(item)
        if isinstance(item, str) and isinstance(done, dict):
            raise RunError(f"variable type invalid: the object {item} cannot be an item of a list")
        return done if isinstance(item, str) and isinstance(done, list) else [done]

    def _text(self, use: re.Match[str]) -> str:
        if not isinstance(value := self._value(use), str):
            raise RunError(f"variable type invalid in {use.string!r:.200}: {use[0]} is not a string")
        return value

    def _value(self, use: re.Match[str]) -> Value:
        name, index = name_of(use), use[2]
        for whole in (name, name.rpartition(".")[0]):
            if whole in self._aliases and name not in self._variables:
                return f"$({self._aliases[whole]}{name.removeprefix(whole)}{f'[{index}]' if index else ''})"
        if (value := look_up(name, self._variables)) is None:
            return use[0]
        if index not in (None, "*"):
            if not isinstance(value, list) or int(index) >= len(value):
                reason = "ParamArrayIndexingInvalid" if name.startswith("params.") else "InvalidTaskResultReference"
                raise RunError(f"{use[0]}: {name} has no item {index}", reason)
            value = value[int(index)]
        self._inserted += len(str(value))
        if self._inserted > MAX_INSERTED:
            raise RunError(f"the variables expand to more than {MAX_INSERTED} characters")
        return value

"""The CEL type checker."""

from collections.abc import Mapping, Sequence
from typing import Final

from sextant._shared.kube.apimachinery.cel.functions import Overload
from sextant._shared.kube.apimachinery.cel.syntax import (
    Call,
    CompileError,
    Comprehension,
    Let,
    ListOf,
    Literal,
    MapOf,
    Name,
    Node,
    Select,
)
from sextant._shared.kube.apimachinery.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DYN,
    INT,
    NULL,
    STRING,
    TYPE,
    UINT,
    Type,
    common,
    fits,
    list_of,
    map_of,
    optional_of,
)
from sextant._shared.kube.apimachinery.cel.values import UInt

_LITERALS: Final = {bool: BOOL, int: INT, UInt: UINT, float: DOUBLE, str: STRING, bytes: BYTES, type(None): NULL}
TYPE_NAMES: Final = frozenset(
    ("bool", "int", "uint", "double", "string", "bytes", "list", "map", "null_type", "type", "optional_type")
)
_DOTTED_TYPE_NAMES: Final = frozenset(("google.protobuf.Duration", "google.protobuf.Timestamp", "net.IP", "net.CIDR"))
MIXING: Final = frozenset({"format"})
"""Functions whose arguments may be heterogeneous literals, such as a list of mixed types."""
_CHOICE: Final = "_?_:_"


class Checker:
    """Type-checks one expression against declared variables and functions. ``chosen`` holds the resolved overloads."""

    def __init__(
        self,
        source: str,
        variables: Mapping[str, Type],
        functions: Mapping[str, Sequence[Overload]],
        *,
        mixed_literals: bool = False,
    ) -> None:
        self._source = source
        self._variables = dict(variables)
        self._functions = functions
        self._may_mix = False
        self._mixed_literals = mixed_literals
        self._problems: list[tuple[int, str]] = []
        self.used: set[str] = set()
        """The variables that the expression references."""
        self.chosen: dict[Call, Sequence[Overload]] = {}
        """The matching overloads of each call. This also identifies which dotted names are functions."""

    def check(self, node: Node) -> Type:
        """Return the expression's type.

        Raises:
            CompileError: it does not type-check; the message lists every problem.

        """
        found = self._type(node)
        if self._problems:
            raise CompileError(self._source, self._problems)
        return found

    def _fail(self, node: Node, text: str) -> Type:
        self._problems.append((node.position, text))
        return DYN

    def _type(self, node: Node) -> Type:
        match node:
            case Literal():
                found = _LITERALS[type(node.value)]
            case Name():
                found = self._name(node)
            case Select():
                found = self._select(node)
            case Call():
                found = self._call(node)
            case ListOf():
                found = self._list(node)
            case MapOf():
                found = self._map(node)
            case Comprehension():
                found = self._loop(node)
            case Let():
                found = self._let(node)
            case _:
                raise TypeError(node)
        node.type = found
        return found

    def _name(self, node: Name) -> Type:
        if node.name in self._variables:
            self.used.add(node.name)
            return self._variables[node.name]
        if node.name in TYPE_NAMES:
            return TYPE
        return self._fail(node, f"undeclared reference to '{node.name}' (in container '')")

    def _select(self, node: Select) -> Type:
        if isinstance(node.operand, Name) and (dotted := f"{node.operand.name}.{node.field_name}") in self._variables:
            node.variable = dotted
            self.used.add(dotted)
            return self._variables[dotted]
        if (dotted := _dotted(node)) in _DOTTED_TYPE_NAMES and dotted.partition(".")[0] not in self._variables:
            node.variable = dotted
            return TYPE
        operand = self._type(node.operand)
        if operand.name == "optional_type":
            found = self._field(node, operand.params[0])
            return BOOL if node.is_test else found if found.name == "optional_type" else optional_of(found)
        found = self._field(node, operand)
        return BOOL if node.is_test else optional_of(found) if node.is_optional else found

    def _field(self, node: Select, operand: Type) -> Type:
        if operand.fields is not None:
            found = operand.fields.get(node.field_name)
            return found if found is not None else self._fail(node, f"undefined field '{node.field_name}'")
        if operand.name == "map":
            return operand.params[1]
        if operand.name == "dyn":
            return DYN
        return self._fail(node, f"type '{operand}' does not support field selection")

    # ------------------------------------------------------------------------------------------------------------ calls
    def _call(self, node: Call) -> Type:
        if (qualified := self._qualified(node)) is not None:
            node.function, node.target = qualified, None
        given = [*([node.target] if node.target is not None else []), *node.arguments]
        is_mixed, self._may_mix = self._may_mix, self._may_mix or node.function in MIXING
        types = [self._type(argument) for argument in given]
        self._may_mix = is_mixed
        if node.function in ("_&&_", "_||_"):
            wrong = [cel_type for cel_type in types if cel_type.name not in ("bool", "dyn")]
            return self._no_overload(node, types) if wrong else BOOL
        if node.function == _CHOICE:
            return self._choice(node, types)
        if node.function in ("_[_]", "_[?_]"):
            return self._index(node, types)
        return self._overloaded(node, types)

    def _qualified(self, node: Call) -> str | None:
        """Return the qualified name of a namespaced function such as ``ip.isCanonical``.

        Returns None if the call is not one, or if a variable shadows the namespace.
        """
        if not isinstance(node.target, Name) or node.target.name in self._variables:
            return None
        name = f"{node.target.name}.{node.function}"
        return name if name in self._functions else None

    def _overloaded(self, node: Call, types: Sequence[Type]) -> Type:
        known = [
            overload
            for overload in self._functions.get(node.function, ())
            if overload.is_method == (node.target is not None)
        ]
        if not known and node.function not in self._functions:
            return self._fail(node, f"undeclared reference to '{node.function}' (in container '')")
        fitting = [(overload, result) for overload in known if (result := overload.accepts(types)) is not None]
        if not fitting:
            return self._no_overload(node, types)
        self.chosen[node] = [one for one, _ in fitting]
        return fitting[0][1] if all(result == fitting[0][1] for _, result in fitting) else DYN

    def _no_overload(self, node: Call, types: Sequence[Type]) -> Type:
        given = [str(cel_type) for cel_type in types]
        told = f"{given[0]}.({', '.join(given[1:])})" if node.target is not None else f"({', '.join(given)})"
        return self._fail(node, f"found no matching overload for '{node.function}' applied to '{told}'")

    def _choice(self, node: Call, types: Sequence[Type]) -> Type:
        found = common(types[1:])
        if types[0].name not in ("bool", "dyn") or found is None:
            return self._no_overload(node, types)
        return found

    def _index(self, node: Call, types: Sequence[Type]) -> Type:
        held, key = types
        is_optional = held.name == "optional_type"
        held = held.params[0] if is_optional else held
        if held.name == "list" and key.name in ("int", "uint", "double", "dyn"):
            found = held.params[0]
        elif held.name == "map" and fits(held.params[0], key, {}):
            found = held.params[1]
        elif held.name == "dyn":
            found = DYN
        else:
            return self._no_overload(node, types)
        return optional_of(found) if is_optional or node.function == "_[?_]" else found

    # --------------------------------------------------------------------------------------------------------- literals
    def _list(self, node: ListOf) -> Type:
        types = [self._element(one, is_optional=place in node.optional) for place, one in enumerate(node.items)]
        return list_of(self._common(node.items, types))

    def _map(self, node: MapOf) -> Type:
        if node.type_name:
            return self._message(node)
        keys = [self._type(key) for key, _, _ in node.entries]
        values = [self._element(value, is_optional=is_optional) for _, value, is_optional in node.entries]
        return map_of(
            self._common([key for key, _, _ in node.entries], keys),
            self._common([value for _, value, _ in node.entries], values),
        )

    def _message(self, node: MapOf) -> Type:
        kind = self._variables.get(node.type_name.partition(".")[0])
        if kind is None or kind.name != "type":
            return self._fail(node, f"undeclared reference to '{node.type_name}' (in container '')")
        fields = kind.params[0].fields if kind.params else None
        for key, value, is_optional in node.entries:
            assert isinstance(key, Literal), "the parser makes them of names"
            found = self._element(value, is_optional=is_optional)
            if fields is None:
                continue
            if key.value not in fields:
                self._fail(key, f"undefined field '{key.value}'")
            elif not fits(fields[key.value], found, {}):
                self._fail(
                    value,
                    f"expected type of field '{key.value}' is '{fields[key.value]}' but provided type is '{found}'",
                )
        return kind.params[0] if kind.params else DYN

    def _element(self, node: Node, *, is_optional: bool) -> Type:
        found = self._type(node)
        if not is_optional or found.name == "dyn":
            return found
        if found.name != "optional_type":
            return self._fail(node, f"expected type 'optional_type(dyn)' but found '{found}'")
        return found.params[0]

    def _common(self, nodes: Sequence[Node], types: Sequence[Type]) -> Type:
        """Return the common type of the elements ``nodes`` of a list or map literal, given their ``types``.

        Without ``mixed_literals``, mixed types are an error, since Kubernetes requires homogeneous literals.
        """
        found = DYN if self._may_mix and len(set(types)) > 1 else common(types)
        if found is not None or self._mixed_literals:
            return found or DYN
        wrong = next(place for place, one in enumerate(types) if common([types[0], one]) is None)
        return self._fail(nodes[wrong], f"expected type '{types[0]}' but found '{types[wrong]}'")

    # ----------------------------------------------------------------------------------------------------------- macros
    def _loop(self, node: Comprehension) -> Type:
        over = self._type(node.over)
        if over.name not in ("list", "map", "dyn"):
            return self._fail(
                node.over,
                f"expression of type '{over}' cannot be range of a comprehension (must be list, map, or dynamic)",
            )
        key, value = (INT, over.params[0]) if over.name == "list" else over.params if over.name == "map" else (DYN, DYN)
        types = (key, value) if len(node.variables) == 2 else (key if over.name == "map" else value,)
        condition, result = self._within(node, dict(zip(node.variables, types, strict=True)))
        if condition is not None and node.condition is not None and condition.name not in ("bool", "dyn"):
            return self._fail(node.condition, f"found no matching overload for '_&&_' applied to '(bool, {condition})'")
        return self._looped(node, over, key, types, result)

    def _looped(self, node: Comprehension, over: Type, key: Type, types: Sequence[Type], result: Type | None) -> Type:
        if node.kind in ("all", "exists", "exists_one"):
            return BOOL
        if node.kind in ("filter", "sortBy"):
            return list_of(types[0]) if over.name != "dyn" else DYN
        assert result is not None, "every other macro has a result"
        if node.kind == "map":
            return list_of(result)
        return map_of(key, result) if node.kind == "transformMap" else result

    def _within(self, node: Comprehension, scope: Mapping[str, Type]) -> tuple[Type | None, Type | None]:
        outer = self._variables
        self._variables = {**outer, **scope}
        condition = self._type(node.condition) if node.condition is not None else None
        result = self._type(node.result) if node.result is not None else None
        self._variables = outer
        return condition, result

    def _let(self, node: Let) -> Type:
        value = self._type(node.value)
        if node.kind != "bind":
            if value.name not in ("optional_type", "dyn"):
                return self._fail(node, f"found no matching overload for '{node.kind}' applied to '{value}'")
            value = value.params[0] if value.params else DYN
        outer = self._variables
        self._variables = {**outer, node.name: value}
        result = self._type(node.result)
        self._variables = outer
        return optional_of(result) if node.kind == "optMap" else result


def _dotted(node: Node) -> str:
    if isinstance(node, Select):
        return f"{_dotted(node.operand)}.{node.field_name}"
    return node.name if isinstance(node, Name) else ""

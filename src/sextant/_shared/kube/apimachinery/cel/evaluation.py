"""The CEL interpreter: compiles a checked expression to Python closures.

Expression text is never turned into Python source. Every step is charged to a ``Budget``, which bounds the run time.
"""

import base64
import binascii
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from sextant._shared.kube.apimachinery.cel import step_costs as steps
from sextant._shared.kube.apimachinery.cel.functions import Cost, Overload, dispatcher, no_overload
from sextant._shared.kube.apimachinery.cel.library.lists import sorting_cost
from sextant._shared.kube.apimachinery.cel.library.standard import key_in
from sextant._shared.kube.apimachinery.cel.syntax import (
    Call,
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
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    TIMESTAMP,
    Type,
    has_unordered_lists,
)
from sextant._shared.kube.apimachinery.cel.values import (
    NONE,
    EvaluationError,
    MapOfMaps,
    Optional,
    TypeValue,
    parse_duration,
    parse_timestamp,
)

PER_CALL: Final = 1_000_000
"""The cost limit of a single evaluation, as in Kubernetes."""
SLICE: Final = 5_000
AFTER_SLICE: Final[ContextVar[Callable[[], None] | None]] = ContextVar("after_slice", default=None)
"""A callback that the CEL evaluator runs after every ``SLICE`` cost units, that is, every few milliseconds."""
FALLBACKS: Final = frozenset({"or", "orValue"})
"""Methods of CEL optionals that evaluate their argument only if the optional is empty."""


class CostLimitError(EvaluationError):
    """An expression exceeded its cost budget."""


class Budget:
    """A CEL cost budget that several evaluations can share.

    ``left`` counts as Kubernetes does. That makes some work free, such as joining two lists of any length, so such
    work has an allowance of its own, ``uncharged_left``. ``review`` runs after every ``SLICE`` units of either.
    """

    __slots__ = ("_slice_left", "left", "review", "uncharged_left")

    def __init__(self, limit: int = PER_CALL) -> None:
        self.left = self.uncharged_left = limit
        self.review: Callable[[], None] | None = None
        self._slice_left = SLICE

    def spend(self, cost: int) -> None:
        self.left -= cost
        if self.left < 0:
            raise CostLimitError("operation cancelled: actual cost limit exceeded")
        self._slice_left -= cost
        if self._slice_left < 0:
            self._slice_left = SLICE
            if (pause := AFTER_SLICE.get()) is not None:
                pause()
            if self.review is not None:
                self.review()

    def spend_uncharged(self, work: int) -> None:
        self.uncharged_left -= work
        if self.uncharged_left < 0:
            raise CostLimitError("operation cancelled: actual cost limit exceeded")
        self._slice_left -= work
        self.spend(0)


class Scope:
    """The variables and remaining cost of one evaluation."""

    __slots__ = ("budget", "values")

    def __init__(self, values: dict[str, Any], budget: Budget) -> None:
        self.values = values
        self.budget = budget


type Run = Callable[[Scope], Any]


class Compiler:
    """Compiles an expression to closures. ``unescape`` maps a CEL field name to the document's property name."""

    def __init__(self, chosen: Mapping[Call, Sequence[Overload]], unescape: Callable[[str], str]) -> None:
        self._chosen = chosen
        self._unescape = unescape
        self.looping: set[Node] = set()
        """The compiled nodes that are or contain a comprehension."""

    def make(self, node: Node) -> Run:
        before = len(self.looping)
        run = self._closure(node)
        if isinstance(node, Comprehension) or len(self.looping) > before:
            self.looping.add(node)
        return _folded(run) if steps.is_constant(node) and not isinstance(node, Literal) else run

    def _closure(self, node: Node) -> Run:
        match node:
            case Literal():
                value = node.value
                return lambda _: value
            case Name():
                return self._variable(node.name, node.type)
            case Select():
                return self._select(node)
            case Call():
                return self._call(node)
            case ListOf():
                return self._list(node)
            case MapOf():
                return self._map(node)
            case Comprehension():
                return self._loop(node)
            case Let():
                return self._let(node)
            case _:
                raise TypeError(node)

    def _variable(self, name: str, kind: Type) -> Run:
        read = reader(kind)

        def run(scope: Scope) -> Any:
            scope.budget.spend(1)
            try:
                value = scope.values[name]
            except KeyError:
                raise EvaluationError(f"no such attribute(s): {name}") from None
            return value if read is None else read(value)

        return (lambda _: TypeValue(name)) if kind.name == "type" else run

    # -------------------------------------------------------------------------------------------------------- selection
    def _select(self, node: Select) -> Run:
        if node.variable:
            return self._variable(node.variable, node.type)
        operand = self._qualified(node.operand)
        held = node.operand.type
        held = held.params[0] if held.name == "optional_type" else held
        name = self._unescape(node.field_name) if held.fields is not None else node.field_name
        read = reader(held.fields.get(node.field_name)) if held.fields is not None else reader(_value_type(held))

        if node.is_test:
            return partial(_presence_test, operand, name)

        def run(scope: Scope) -> Any:
            value = operand(scope)
            if type(value) is Optional:
                return _charged(_optionally(value, name, read), scope)
            scope.budget.spend(1)
            try:
                found = value[name]
            except KeyError, TypeError, IndexError:
                if not isinstance(value, Mapping):
                    raise no_overload("select", value) from None
                raise EvaluationError(f"no such key: {name}") from None
            return found if read is None else read(found)

        if not node.is_optional:
            return run
        return lambda scope: _charged(_optionally(_present(operand(scope)), name, read), scope)

    def _qualified(self, node: Node) -> Run:
        """Compile what a field or index is taken from."""
        run = self.make(node)
        return run if steps.is_attribute(node) else partial(_after_spending, 1, run)

    def _inlined(self, node: Node) -> Run:
        """Compile an index key or a conditional branch.

        As in cel-go, a variable or field path there is not charged for the variable lookup.
        """
        run = self.make(node)

        def refunded(scope: Scope) -> Any:
            scope.budget.left += 1
            return run(scope)

        return refunded if steps.is_charged_attribute(node) else run

    def _index(self, node: Call) -> Run:
        held, key = self._qualified(node.arguments[0]), self._inlined(node.arguments[1])
        kind = node.arguments[0].type
        read = reader(_value_type(kind.params[0] if kind.name == "optional_type" else kind))
        is_optional = node.function == "_[?_]"

        def run(scope: Scope) -> Any:
            value = held(scope)
            if is_optional or type(value) is Optional:
                found = _present(value)
                if not found.has_value:
                    return NONE
                place = key(scope)
                try:
                    return _charged(Optional(_at(found.value, place, read), has_value=True), scope)
                except _MissingError:
                    return NONE
            scope.budget.spend(1)
            return _at(value, key(scope), read)

        return run

    # ------------------------------------------------------------------------------------------------------------ calls
    def _call(self, node: Call) -> Run:
        match node.function:
            case "_&&_" | "_||_":
                return _logical([self.make(argument) for argument in node.arguments], decisive=node.function == "_||_")
            case "_?_:_":
                return _choice(self.make(node.arguments[0]), *map(self._inlined, node.arguments[1:]))
            case "_[_]" | "_[?_]":
                return self._index(node)
            case "@in" if (members := _constant_set(node.arguments[1])) is not None:  # free upstream too
                sought = self.make(node.arguments[0])
                return lambda scope: _set_member(sought(scope)) in members
        call, cost = dispatcher(self._chosen[node])
        given = [*([node.target] if node.target is not None else []), *node.arguments]
        arguments = [self.make(argument) for argument in given]
        if node.function in FALLBACKS:
            return _fallback(node.function, call, *arguments)
        if node.function in ("_==_", "_!=_") and has_unordered_lists(given[0].type):
            arguments = [partial(self._in_order, argument, given[0].type) for argument in arguments]
        cost, work = steps.cost_and_work(self._chosen[node], cost)
        return _applied(node.function, call, cost, work, arguments)

    def _in_order(self, run: Run, held: Type, scope: Scope) -> Any:
        return self._ordered(run(scope), held)

    def _ordered(self, value: Any, held: Type | None) -> Any:
        """Return ``value`` with its lists of x-kubernetes-list-type set or map sorted, so that equality ignores order.

        ``held`` is the value's CEL type, which tells which lists those are. With None, nothing is sorted.
        """
        if held is None:
            return value
        if isinstance(value, list):
            items = [self._ordered(element, _value_type(held)) for element in value]
            return sorted(items, key=repr) if held.is_unordered else items
        if isinstance(value, dict):
            fields = {self._unescape(name): one for name, one in (held.fields or {}).items()}
            return {
                key: self._ordered(value[key], fields.get(key, _value_type(held))) for key in sorted(value, key=str)
            }
        return value

    def _list(self, node: ListOf) -> Run:
        items, optional = [self.make(item) for item in node.items], node.optional

        def run(scope: Scope) -> list[Any]:
            scope.budget.spend(steps.NEW_LIST)
            if not optional:
                return [item(scope) for item in items]
            found: list[Any] = []
            for place, item in enumerate(items):
                value = item(scope)
                if place not in optional:
                    found.append(value)
                elif value.has_value:
                    found.append(value.value)
            return found

        return run

    def _map(self, node: MapOf) -> Run:
        entries = [(self.make(key), self.make(value), is_optional) for key, value, is_optional in node.entries]
        if node.type_name:
            names = [self._unescape(key.value) for key, _, _ in node.entries if isinstance(key, Literal)]
            entries = [
                (partial(_constant, name), value, is_optional)
                for name, (_, value, is_optional) in zip(names, entries, strict=True)
            ]

        def run(scope: Scope) -> dict[Any, Any]:
            scope.budget.spend(steps.NEW_OBJECT if node.type_name else steps.NEW_MAP)
            found: dict[Any, Any] = {}
            for key, value, is_optional in entries:
                name, one = key(scope), value(scope)
                if is_optional and not one.has_value:
                    continue
                if isinstance(name, list | dict):
                    raise no_overload("map key", name)
                if name in found:
                    raise EvaluationError(f"Failed with repeated key: {name}")
                found[name] = one.value if is_optional else one
            return found

        return run

    # ----------------------------------------------------------------------------------------------------------- macros
    def _let(self, node: Let) -> Run:
        name, value, result, kind = node.name, self.make(node.value), self.make(node.result), node.kind

        def run(scope: Scope) -> Any:
            scope.budget.spend(1)
            before = scope.budget.left
            found = value(scope)
            if kind != "bind":
                if not found.has_value:
                    scope.budget.spend(1)
                    return NONE
                # Upstream evaluates the optional again and unwraps it, and optMap wraps the result.
                scope.budget.spend(before - scope.budget.left + (2 if kind == "optMap" else 1))
                found = found.value
            inner = result(Scope({**scope.values, name: found}, scope.budget))
            return Optional(inner, has_value=True) if kind == "optMap" else inner

        return run

    def _loop(self, node: Comprehension) -> Run:
        over, kind, variables = self.make(node.over), node.kind, node.variables
        condition = self.make(node.condition) if node.condition is not None else None
        result = self.make(node.result) if node.result is not None else None
        element = node.over.type.params[-1] if node.over.type.params else None
        read, costs, macro = reader(element), steps.loop_costs(node), _MACROS[kind]
        if condition is not None and costs.accepted:
            condition = partial(_spending_if_true, costs.accepted, condition)
        if kind == "sortBy" and node.result is not None and node.result.type == DYN:
            macro = partial(_sorted_by, cost=lambda _: 1)

        def run(scope: Scope) -> Any:
            many = over(scope)
            if not isinstance(many, list | Mapping):
                raise no_overload(kind, many)
            inner = Scope(dict(scope.values), scope.budget)
            iterations = _Iterations(inner, variables, many, read, costs)
            scope.budget.spend(costs.result)
            return macro(iterations, condition, result)

        return run


def iteration_cost(node: Comprehension) -> int:
    """Return a comprehension's fixed cost per iteration, which upstream spends on its accumulator."""
    return steps.loop_costs(node).each


class _Iterations:
    """Iterates a comprehension: binds its variables for each element and counts at least 1 per iteration."""

    def __init__(
        self,
        scope: Scope,
        variables: tuple[str, ...],
        many: Any,
        read: Callable[[Any], Any] | None,
        costs: steps.LoopCosts,
    ) -> None:
        self.scope = scope
        self._variables = variables
        self._is_map = isinstance(many, Mapping)
        self._pairs: Iterator[tuple[Any, Any]] = iter(many.items()) if self._is_map else enumerate(many)
        self._read = read
        self._costs = costs

    def __iter__(self) -> Any:
        """Yield the key and the element of each iteration."""
        values, budget, names, read = self.scope.values, self.scope.budget, self._variables, self._read
        for key, raw in self._pairs:
            before = budget.left
            budget.spend(self._costs.each)
            value = raw if read is None else read(raw)
            if len(names) == 2:
                values[names[0]], values[names[1]] = key, value
                yield key, value
            else:
                values[names[0]] = element = key if self._is_map else value
                yield key, element
            if budget.left == before:
                budget.spend_uncharged(1)

    def stop(self) -> None:
        """Charge the test with which upstream, at the next element, finds that the result is known."""
        if next(self._pairs, None) is not None:
            self.scope.budget.spend(self._costs.early_exit)


def _quantified(iterations: _Iterations, condition: Run | None, _: Run | None, *, decisive: bool) -> bool:
    """Evaluate the CEL ``all`` or ``exists`` macro.

    ``decisive`` is the condition value that ends the loop and becomes the result: False for ``all``, True for
    ``exists``. An element's error is raised only if no other element has that value.
    """
    assert condition is not None, "the parser demands it"
    failure: EvaluationError | None = None
    for _turn in iterations:
        try:
            if _truth(condition(iterations.scope)) is decisive:
                iterations.stop()
                return decisive
        except CostLimitError:
            raise
        except EvaluationError as error:
            failure = failure or error
    if failure is not None:
        raise failure
    return not decisive


def _exists_one(iterations: _Iterations, condition: Run | None, _: Run | None) -> bool:
    assert condition is not None, "the parser demands it"
    return sum(_truth(condition(iterations.scope)) for _turn in iterations) == 1


def _filtered(iterations: _Iterations, condition: Run | None, _: Run | None) -> list[Any]:
    assert condition is not None, "the parser demands it"
    return [element for _, element in iterations if _truth(condition(iterations.scope))]


def _constant(value: Any, _scope: Scope) -> Any:
    return value


def _mapped(iterations: _Iterations, condition: Run | None, result: Run | None) -> list[Any]:
    assert result is not None, "the parser demands it"
    return [
        result(iterations.scope) for _turn in iterations if condition is None or _truth(condition(iterations.scope))
    ]


def _sorted_by(iterations: _Iterations, _: Run | None, result: Run | None, cost: Cost = sorting_cost) -> list[Any]:
    assert result is not None, "the parser demands it"
    keyed = [(result(iterations.scope), element) for _, element in iterations]
    iterations.scope.budget.spend(cost([key for key, _ in keyed]))
    try:
        return [element for _, element in sorted(keyed, key=lambda pair: pair[0])]
    except TypeError:
        raise EvaluationError("list elements must be comparable") from None


def _map_transformed(iterations: _Iterations, condition: Run | None, result: Run | None) -> dict[Any, Any]:
    assert result is not None, "the parser demands it"
    return {
        key: result(iterations.scope)
        for key, _ in iterations
        if condition is None or _truth(condition(iterations.scope))
    }


def _entries_transformed(iterations: _Iterations, condition: Run | None, result: Run | None) -> dict[Any, Any]:
    found: dict[Any, Any] = {}
    for entry in _mapped(iterations, condition, result):
        if found.keys() & entry.keys():
            raise EvaluationError(f"insert failed: key {next(iter(found.keys() & entry.keys()))} already exists")
        found.update(entry)
    return found


_MACROS: Final[dict[str, Callable[[_Iterations, Run | None, Run | None], Any]]] = {
    "all": lambda turns, condition, result: _quantified(turns, condition, result, decisive=False),
    "exists": lambda turns, condition, result: _quantified(turns, condition, result, decisive=True),
    "exists_one": _exists_one,
    "filter": _filtered,
    "map": _mapped,
    "sortBy": _sorted_by,
    "transformMap": _map_transformed,
    "transformMapEntry": _entries_transformed,
}


# ------------------------------------------------------------------------------------------------------------- closures
def _applied(
    name: str, call: Callable[..., Any], cost: Cost | None, work: Cost | None, arguments: Sequence[Run]
) -> Run:
    is_binary = len(arguments) == 2

    def run(scope: Scope) -> Any:
        given = (arguments[0](scope), arguments[1](scope)) if is_binary else [argument(scope) for argument in arguments]
        try:
            charge = 1 if cost is None else cost(*given)
            scope.budget.spend(charge)
            if work is not None and (uncharged := work(*given) - charge) > 0:
                scope.budget.spend_uncharged(uncharged)
            return call(*given)
        except (TypeError, AttributeError) as error:
            # the checker let it through as dyn, and now it has a type that the function does not know
            raise no_overload(name, *given) from error

    return run


def _after_spending(cost: int, run: Run, scope: Scope) -> Any:
    scope.budget.spend(cost)
    return run(scope)


def _spending_if_true(cost: int, condition: Run, scope: Scope) -> Any:
    value = condition(scope)
    if value is True:
        scope.budget.spend(cost)
    return value


def _folded(run: Run) -> Run:
    """Evaluate a constant once, at no cost."""
    try:
        value = run(Scope({}, Budget()))
    except EvaluationError:
        return run  # it fails where it is used
    return (lambda _: value.copy()) if isinstance(value, list | dict) else partial(_constant, value)


def _constant_set(node: Node) -> frozenset[object] | None:
    """Return the members of a list of string, number and boolean literals; None for any other expression."""
    if not isinstance(node, ListOf):
        return None
    members = frozenset(_set_member(item.value) if isinstance(item, Literal) else None for item in node.items)
    return None if None in members else members


def _set_member(value: Any) -> object:
    """Return a key under which 1 equals 1.0 but not true; None for a value that no constant set holds."""
    return (type(value) is bool, value) if isinstance(value, str | int | float) else None


def _fallback(name: str, call: Callable[..., Any], first: Run, other: Run) -> Run:
    def run(scope: Scope) -> Any:
        value = first(scope)
        if type(value) is not Optional:
            raise no_overload(name, value)
        return call(value, None if value.has_value else other(scope))

    return run


def _truth(value: Any) -> bool:
    if value is True or value is False:
        return bool(value)
    raise no_overload("_&&_", value)


def _logical(parts: Sequence[Run], *, decisive: bool) -> Run:
    """Compile CEL's ``&&`` (``decisive`` is False) or ``||`` (True) over the compiled operands ``parts``.

    An operand equal to ``decisive`` determines the result, even if other operands fail.
    """

    def run(scope: Scope) -> bool:
        failure: EvaluationError | None = None
        for part in parts:
            try:
                if _truth(part(scope)) is decisive:
                    return decisive
            except CostLimitError:
                raise
            except EvaluationError as error:
                failure = failure or error
        if failure is not None:
            raise failure
        return not decisive

    return run


def _choice(condition: Run, yes: Run, no: Run) -> Run:
    return lambda scope: yes(scope) if _truth(condition(scope)) else no(scope)


class _MissingError(EvaluationError):
    """A map key or list index does not exist."""


def _at(held: Any, key: Any, read: Callable[[Any], Any] | None) -> Any:
    if isinstance(held, list):
        place = int(key) if isinstance(key, int | float) and not isinstance(key, bool) and key % 1 == 0 else None
        if place is None:
            raise no_overload("_[_]", held, key)
        if not 0 <= place < len(held):
            raise _MissingError(f"index out of bounds: {place}")
        found = held[place]
    elif isinstance(held, Mapping):
        if not key_in(held, key) and not isinstance(held, MapOfMaps):
            raise _MissingError(f"no such key: {key}")
        found = held[key]
    else:
        raise no_overload("_[_]", held, key)
    return found if read is None else read(found)


def _presence_test(operand: Run, name: str, scope: Scope) -> bool:
    """Evaluate ``has``. Its attribute is free, and its last field costs 1 if it is reached."""
    value = operand(scope)
    if type(value) is Optional and not value.has_value:
        scope.budget.left += 1
    return _has(value, name)


def _has(value: Any, name: str) -> bool:
    if type(value) is Optional:
        return value.has_value and _has(value.value, name)
    if isinstance(value, list):
        raise no_overload("has", value)
    return isinstance(value, Mapping) and name in value  # as in cel-go, null and scalars have no fields


def _charged(found: Optional, scope: Scope) -> Optional:
    """Charge an optional field or index, which is free if it is absent."""
    scope.budget.spend(int(found.has_value))
    return found


def _present(value: Any) -> Optional:
    return value if type(value) is Optional else Optional(value, has_value=True)


def _optionally(value: Optional, name: str, read: Callable[[Any], Any] | None) -> Optional:
    if not value.has_value or not isinstance(value.value, Mapping) or name not in value.value:
        return NONE
    found = value.value[name]
    return Optional(found if read is None else read(found), has_value=True)


# --------------------------------------------------------------------------------------------- from documents to values
def _value_type(held: Type) -> Type | None:
    return held.params[-1] if held.name in ("list", "map") and held.params else None


def reader(wanted: Type | None) -> Callable[[Any], Any] | None:
    """Return the converter from a JSON value to this CEL type, or None if no conversion is needed."""
    return None if wanted is None else _READERS.get(wanted.name)


def _double(value: Any) -> Any:
    return float(value) if type(value) is int else value


def _parsed(parse: Callable[[str], Any]) -> Callable[[Any], Any]:
    return lambda value: parse(value) if type(value) is str else value


def _decoded(text: str) -> bytes:
    try:
        return base64.b64decode(text)
    except binascii.Error as error:
        raise EvaluationError(f"invalid base64: {error}") from error


_READERS: Final = {
    DOUBLE.name: _double,
    DURATION.name: _parsed(parse_duration),
    TIMESTAMP.name: _parsed(parse_timestamp),
    BYTES.name: _parsed(_decoded),
}

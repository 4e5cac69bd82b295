"""The expression nodes of a wire plan, and the cursor that they are evaluated at.

Values are OTTL's own, so any function can be called on them. What has no node of its own runs as a ``Closure`` from
OTTL's compiler, with the cursor standing in for the transform context.
"""

from collections.abc import Callable
from typing import Any, Final, final

import orjson
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.ottl.arithmetic import calculate
from sextant._systems.collector.ottl.comparison import compare
from sextant._systems.collector.ottl.compiler import boolean
from sextant._systems.collector.ottl.values import to_text
from sextant._systems.collector.wireplan.attributes import UNREAD, Attributes, Pair
from sextant._systems.collector.wireplan.views import View

# which message a path refers to
RESOURCE_GROUP: Final = 0
RESOURCE: Final = 1
SCOPE_GROUP: Final = 2
SCOPE: Final = 3
ITEM: Final = 4
"""A span, a metric or a log record."""
INNER: Final = 5
"""A span event or a data point."""
CACHE: Final = 6

_MAX_SAFE_OPERAND: Final = (1 << 62) - 1
_MAX_JSON_DEPTH: Final = 64
_MEMO_ENTRIES: Final = 1024
_MAX_MEMO_LENGTH: Final = 256
_VISITS_PER_CHECKPOINT: Final = 128


@final
class Cursor:
    """The position of a walk over a payload. Its properties are those of OTTL's ``Context``, decoded on demand."""

    def __init__(self, start: View, client: object) -> None:
        self.resource_group = start
        self.scope_group = start
        self.item = start
        self.inner = start
        self.role: i64 = ITEM
        """The role of the message that is being visited. The others enclose it."""
        self.event_index = 0
        self.client = client
        self.item_cache: Attributes | None = None
        self._visits: i64 = 0

    def count_visit(self) -> None:
        """Note that the walk is between two messages, where that of a large payload may be suspended."""
        self._visits += 1
        if self._visits % _VISITS_PER_CHECKPOINT == 0:
            checkpoint()

    def view(self, role: i64) -> View:
        if role == ITEM:
            return self.item
        if role == INNER:
            return self.inner
        group = self.resource_group if role <= RESOURCE else self.scope_group
        return group.head() if role in (RESOURCE, SCOPE) else group

    def attributes(self, role: i64) -> Attributes:
        if role != CACHE:
            return self.view(role).attributes()
        cache = self.item_cache
        if cache is None:
            cache = self.item_cache = Attributes()
        return cache

    @property
    def resource_holder(self) -> Any:
        return self.resource_group.decoded()

    @property
    def resource(self) -> Any:
        return self.resource_group.head().decoded()

    @property
    def scope_holder(self) -> Any:
        return self.scope_group.decoded()

    @property
    def scope(self) -> Any:
        return self.scope_group.head().decoded()

    @property
    def span(self) -> Any:
        return self.item.decoded()

    @property
    def log(self) -> Any:
        return self.item.decoded()

    @property
    def metric(self) -> Any:
        return self.item.decoded()

    @property
    def event(self) -> Any:
        return self.inner.decoded()

    @property
    def point(self) -> Any:
        return self.inner.decoded()


class Node:
    """An expression. ``test`` evaluates it as a condition, and paths can be ``set``."""

    def get(self, cursor: Cursor) -> object:
        raise NotImplementedError

    def test(self, cursor: Cursor) -> bool:
        value = self.get(cursor)
        return value if isinstance(value, bool) else boolean(value)

    def set(self, cursor: Cursor, value: object) -> None:
        raise NotImplementedError

    def is_nil(self, cursor: Cursor) -> bool:
        pair = self.source_pair(cursor)
        return self.get(cursor) is None if pair is None else pair.is_nil()

    def source_pair(self, cursor: Cursor) -> Pair | None:  # noqa: ARG002
        """Return the pair that holds a path's value, an empty one if that is missing, or None if ``get`` must tell."""
        return None

    def target_pair(self, cursor: Cursor) -> Pair | None:  # noqa: ARG002
        """Return the pair to set for a path, adding it if it is missing, or None if ``set`` must do it."""
        return None

    def is_invariant(self) -> bool:
        """Whether the node cannot fail, and has one value for all events of a span or all points of a metric."""
        return False

    def may_hold(self, cursor: Cursor) -> bool:
        """Return False only if ``test`` would, without an error, for every event or point of the cursor's item."""
        return not self.is_invariant() or self.get(cursor) is not False


class Predicate(Node):
    """A node whose value is always a bool."""

    def get(self, cursor: Cursor) -> object:
        return self.test(cursor)


def node_of(function: Callable[[Any], object]) -> Node:
    """Return the node whose ``get`` or ``test`` method ``function`` is, or else a node that calls it."""
    owner = getattr(function, "__self__", None)
    return owner if isinstance(owner, Node) else Closure(function)


@final
class Constant(Node):
    """A value that is known at compile time."""

    def __init__(self, value: object) -> None:
        self.value = value

    def get(self, cursor: Cursor) -> object:  # noqa: ARG002
        return self.value

    def is_invariant(self) -> bool:
        return True


@final
class Closure(Node):
    """A getter from OTTL's compiler."""

    def __init__(self, function: Callable[[Any], object]) -> None:
        self._function = function

    def get(self, cursor: Cursor) -> object:
        function = self._function
        return function(cursor)


@final
class Converted(Node):
    """An argument, converted to its parameter's type. Values of the ``unchanged`` type need no conversion."""

    def __init__(self, source: Node, convert: Callable[[Any], object], unchanged: object) -> None:
        self.source = source
        self._convert = convert
        self._unchanged = unchanged

    def get(self, cursor: Cursor) -> object:
        return self.converted(self.source.get(cursor))

    def converted(self, value: object) -> object:
        convert = self._convert
        return value if type(value) is self._unchanged else convert(value)


@final
class Result(Node):
    """The result of a converter that only returns its converted argument, such as ``String``."""

    def __init__(self, argument: Node) -> None:
        self._argument = argument

    def get(self, cursor: Cursor) -> object:
        return self._argument.get(cursor)


@final
class ListOf(Node):
    """A list literal."""

    def __init__(self, items: list[Node]) -> None:
        self._items = items

    def get(self, cursor: Cursor) -> object:
        return [item.get(cursor) for item in self._items]


@final
class Apply(Node):
    """A call of a converter's Python function on the values of its arguments."""

    def __init__(self, function: Callable[..., object], arguments: list[Node]) -> None:
        self._function = function
        self._arguments = arguments

    def get(self, cursor: Cursor) -> object:
        function, arguments = self._function, self._arguments
        if len(arguments) == 1:
            return function(arguments[0].get(cursor))
        if len(arguments) == 2:
            return function(arguments[0].get(cursor), arguments[1].get(cursor))
        return function(*[argument.get(cursor) for argument in arguments])


@final
class Concat(Node):
    """``Concat``, which needs its Python ``function`` only for values other than strings and integers."""

    def __init__(self, function: Callable[..., object], values: Node, delimiter: Node) -> None:
        self._function = function
        self._values = values
        self._delimiter = delimiter

    def get(self, cursor: Cursor) -> object:
        values, delimiter, function = self._values.get(cursor), self._delimiter.get(cursor), self._function
        assert isinstance(values, list)
        assert isinstance(delimiter, str)
        has_numbers = False
        for value in values:
            if not isinstance(value, str):
                if type(value) is not int:
                    return function(values, delimiter)
                has_numbers = True
        return delimiter.join([str(value) for value in values] if has_numbers else values)


@final
class ParseJson(Node):
    """``ParseJSON`` with a faster parser. It falls back to ``function`` for text that the two read differently."""

    def __init__(self, function: Callable[..., object], target: Node) -> None:
        self._function = function
        self._target = target

    def get(self, cursor: Cursor) -> object:
        text, function = self._target.get(cursor), self._function
        assert isinstance(text, str)
        try:
            value = orjson.loads(text)
            if isinstance(value, (dict, list)) and not _has_negative_zero(text):
                return _with_doubles(value, 0)
        except ValueError:
            pass  # the fallback below reports the error, if it is one
        return function(text)


def _has_negative_zero(text: str) -> bool:
    """Whether ``-0`` may be a number in ``text``, which would lose its sign as an integer. Dates do not count."""
    index = text.find("-0")
    while index >= 0:
        if not text[index + 2 : index + 3].isdigit():
            return True
        index = text.find("-0", index + 2)
    return False


def _with_doubles(value: object, depth: i64) -> object:
    """Turn the integers in a parsed value into doubles, in place."""
    if isinstance(value, (str, bool)):
        return value
    if depth > _MAX_JSON_DEPTH:
        raise ValueError("the value is nested too deeply")
    if isinstance(value, int):
        return float(value)
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(item, str):
                value[key] = _with_doubles(item, depth + 1)
    elif isinstance(value, list):
        return [_with_doubles(item, depth + 1) for item in value]
    return value


@final
class Memo:
    """Memoizes a pure function of a string for short arguments and results, as keys, names and most values recur.

    If the hit rate is low when the cache fills up, it is bypassed for a number of calls.
    """

    def __init__(self, function: Callable[[str], object]) -> None:
        self._function = function
        self._results: dict[str, object] = {}
        self._hits: i64 = 0
        self._calls_to_bypass: i64 = 0

    def call(self, text: str) -> object:
        function = self._function
        self._calls_to_bypass -= 1
        if self._calls_to_bypass > 0 or len(text) > _MAX_MEMO_LENGTH:
            return function(text)
        result = self._results.get(text, UNREAD)
        if result is not UNREAD:
            self._hits += 1
            return result
        result = function(text)
        if len(self._results) >= _MEMO_ENTRIES:
            if self._hits < _MEMO_ENTRIES // 4:
                self._calls_to_bypass = 16 * _MEMO_ENTRIES
            self._hits = 0
            self._results.clear()
        if not isinstance(result, str) or len(result) <= _MAX_MEMO_LENGTH:
            self._results[text] = result
        return result


@final
class Matcher:
    """A memoized predicate on strings."""

    def __init__(self, test: Callable[[str], bool]) -> None:
        self._memo = Memo(test)

    def matches(self, text: str) -> bool:
        return self._memo.call(text) is True


@final
class Remembered(Node):
    """A memoized call of a costly converter of one string. Results can be shared, as nothing edits them."""

    def __init__(self, memo: Memo, argument: Node) -> None:
        self._memo = memo
        self._argument = argument

    def get(self, cursor: Cursor) -> object:
        text = self._argument.get(cursor)
        assert isinstance(text, str)
        return self._memo.call(text)


@final
class TextMatches(Predicate):
    """Tests a value of any type as a string, for ``include`` and ``exclude``."""

    def __init__(self, target: Node, matcher: Matcher) -> None:
        self._target = target
        self._matcher = matcher

    def test(self, cursor: Cursor) -> bool:
        value = self._target.get(cursor)
        return self._matcher.matches(value if isinstance(value, str) else to_text(value))


@final
class IsMatch(Predicate):
    """``IsMatch`` with a constant pattern."""

    def __init__(self, target: Node, matcher: Matcher) -> None:
        self._target = target
        self._matcher = matcher

    def is_invariant(self) -> bool:
        return self._target.is_invariant()

    def test(self, cursor: Cursor) -> bool:
        text = self._target.get(cursor)
        return isinstance(text, str) and self._matcher.matches(text)


@final
class IsNil(Predicate):
    """``== nil`` or, unless ``expected``, ``!= nil``. The value of a path stays encoded."""

    def __init__(self, operand: Node, expected: bool) -> None:
        self._operand = operand
        self._expected = expected

    def test(self, cursor: Cursor) -> bool:
        return self._operand.is_nil(cursor) == self._expected


@final
class Comparison(Predicate):
    """A comparison. Those of two strings, integers or bools and with nil are decided here, others by ``compare``."""

    def __init__(self, left: Node, sign: str, right: Node) -> None:
        self._left = left
        self._operator = sign
        self._right = right
        self._if_less = sign in ("<", "<=", "!=")
        self._if_equal = sign in ("==", "<=", ">=")
        self._if_greater = sign in (">", ">=", "!=")
        self._if_unordered = sign == "!="

    def is_invariant(self) -> bool:
        return self._left.is_invariant() and self._right.is_invariant()

    def test(self, cursor: Cursor) -> bool:
        left, right = self._left.get(cursor), self._right.get(cursor)
        if left is None or right is None:
            return self._if_equal if left is right else self._if_unordered
        if isinstance(left, str) and isinstance(right, str):
            if left == right:
                return self._if_equal
            return self._if_less if self._if_less == self._if_greater or left < right else self._if_greater
        if type(left) is not type(right) or not (isinstance(left, int) and isinstance(right, int)):
            return compare(left, self._operator, right)
        if left == right:
            return self._if_equal
        return self._if_less if left < right else self._if_greater


@final
class Arithmetic(Node):
    """A binary operation. Those on natural numbers that cannot overflow are done here, others by ``calculate``."""

    def __init__(self, left: Node, sign: str, right: Node) -> None:
        self._left = left
        self._operator = sign
        self._right = right

    def get(self, cursor: Cursor) -> object:
        left, sign, right = self._left.get(cursor), self._operator, self._right.get(cursor)
        if type(left) is int and type(right) is int and 0 <= left < _MAX_SAFE_OPERAND and 0 < right < _MAX_SAFE_OPERAND:
            if sign == "-":
                return left - right
            if sign == "+":
                return left + right
            if sign == "/":
                return left // right
        return calculate(left, sign, right)


@final
class Not(Predicate):
    """``not``."""

    def __init__(self, operand: Node) -> None:
        self._operand = operand

    def test(self, cursor: Cursor) -> bool:
        return not self._operand.test(cursor)


@final
class Junction(Predicate):
    """``or``, whose result is decided by the first true operand, or ``and``, by the first false one."""

    def __init__(self, operands: list[Node], deciding: bool) -> None:
        self._operands = operands
        self._short_circuit_value = deciding

    def may_hold(self, cursor: Cursor) -> bool:
        if self._short_circuit_value:
            return any(operand.may_hold(cursor) for operand in self._operands)
        return self._operands[0].may_hold(cursor)

    def test(self, cursor: Cursor) -> bool:
        for operand in self._operands:
            if operand.test(cursor) == self._short_circuit_value:
                return self._short_circuit_value
        return not self._short_circuit_value

"""XPath, as far as it selects elements, attributes, texts and comments: steps, predicates and a few functions."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, TypeAlias

from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.functions.xml_tree import Kind, Node

MAX_NESTING: Final = 30
_TESTS: Final = {
    "text()": {Kind.TEXT, Kind.CDATA},
    "comment()": {Kind.COMMENT},
    "node()": set(Kind),
}
_SIGNS: Final = ("//", "..", "::", "!=", "<=", ">=", "/", ".", "@", "*", "|", "=", "<", ">", "[", "]", "(", ")", ",")


@dataclass(frozen=True, slots=True)
class Attribute:
    """An attribute as a node."""

    owner: Node
    name: str
    value: str

    @property
    def text(self) -> str:
        return self.value


Found: TypeAlias = Node | Attribute
Result: TypeAlias = Any  # a list of nodes, a string, a number or a boolean


@dataclass(frozen=True, slots=True)
class Place:
    """Where an expression is computed: a node among those that a step found."""

    node: Found
    position: int
    size: int


Evaluate: TypeAlias = Callable[[Place], Result]


def select(document: Node, path: str) -> list[Found]:
    """Return the nodes that ``path`` selects, in the document's order."""
    found = compile_path(path)(Place(document, 1, 1))
    if not isinstance(found, list):
        raise EvalError(f"invalid xpath: {path} does not select nodes")
    return found


@lru_cache(maxsize=256)
def compile_path(path: str) -> Evaluate:
    """Return what computes ``path``; a path that is none is an error."""
    parser = _Parser(path)
    evaluate = parser.expression()
    if parser.next:
        raise EvalError(f"invalid xpath: {path}: unexpected {parser.next}")
    return evaluate


def _tokens(path: str) -> Iterator[str]:
    position = 0
    while position < len(path):
        char = path[position]
        if char.isspace():
            position += 1
        elif char in "\"'":
            end = path.find(char, position + 1)
            if end < 0:
                raise EvalError(f"invalid xpath: {path}: unclosed string literal")
            yield path[position:end]
            position = end + 1
        elif sign := next((sign for sign in _SIGNS if path.startswith(sign, position)), ""):
            yield sign
            position += len(sign)
        else:
            end = position
            while end < len(path) and (
                path[end].isalnum() or path[end] in "_-:" or (path[end] == "." and char.isdecimal())
            ):
                end += 1
            if end == position:
                raise EvalError(f"invalid xpath: {path}: unexpected {char}")
            yield path[position:end]
            position = end


class _Parser:
    def __init__(self, path: str) -> None:
        self._path = path
        self._tokens = [*_tokens(path), ""]
        self._position = 0
        self._depth = 0

    @property
    def next(self) -> str:
        return self._tokens[self._position]

    def _take(self, *tokens: str) -> str:
        if self.next in tokens:
            self._position += 1
            return self._tokens[self._position - 1]
        return ""

    def _expect(self, token: str) -> None:
        if not self._take(token):
            raise EvalError(f"invalid xpath: {self._path}: expected {token}")

    def expression(self) -> Evaluate:
        self._depth += 1
        if self._depth > MAX_NESTING:
            raise EvalError(f"invalid xpath: more than {MAX_NESTING} levels")
        parts = [self._all_of()]
        while self._take("or"):
            parts.append(self._all_of())
        self._depth -= 1
        return parts[0] if len(parts) == 1 else lambda place: any(_true(part(place)) for part in parts)

    def _all_of(self) -> Evaluate:
        parts = [self._comparison()]
        while self._take("and"):
            parts.append(self._comparison())
        return parts[0] if len(parts) == 1 else lambda place: all(_true(part(place)) for part in parts)

    def _comparison(self) -> Evaluate:
        left = self._union()
        sign = self._take("=", "!=", "<", "<=", ">", ">=")
        if not sign:
            return left
        right = self._union()
        return lambda place: _compare(left(place), sign, right(place))

    def _union(self) -> Evaluate:
        paths = [self._operand()]
        while self._take("|"):
            paths.append(self._operand())
        if len(paths) == 1:
            return paths[0]
        return lambda place: _unique([node for path in paths for node in path(place)])

    def _operand(self) -> Evaluate:
        word = self.next
        if word[:1] in {"'", '"'}:
            self._position += 1
            return lambda _: word[1:]
        if word[:1].isdecimal():
            self._position += 1
            number = float(word)
            return lambda _: number
        if word == "(":
            self._position += 1
            inner = self.expression()
            self._expect(")")
            return inner
        if word in _FUNCTIONS and self._tokens[self._position + 1] == "(":
            return self._function()
        return self._location()

    def _function(self) -> Evaluate:
        name = self.next
        self._position += 2
        arguments: list[Evaluate] = []
        while not self._take(")"):
            if arguments:
                self._expect(",")
            arguments.append(self.expression())
        call, count = _FUNCTIONS[name]
        if len(arguments) not in count:
            raise EvalError(f"invalid xpath: {self._path}: wrong number of arguments for {name}")
        return lambda place: call(place, [argument(place) for argument in arguments])

    def _location(self) -> Evaluate:
        is_absolute = self.next in {"/", "//"}
        steps: list[Callable[[Sequence[Found]], list[Found]]] = []
        if is_absolute and self._take("/") and not self._starts_step():
            return lambda place: [_root(place.node)]
        while True:
            is_deep = bool(self._take("//"))
            steps.append(self._step(is_deep=is_deep))
            if self.next != "//" and not self._take("/"):
                break

        def evaluate(place: Place) -> Result:
            nodes: list[Found] = [_root(place.node)] if is_absolute else [place.node]
            for step in steps:
                nodes = step(nodes)
            return nodes

        return evaluate

    def _starts_step(self) -> bool:
        return self.next in {"*", "@", ".", ".."} or self.next[:1].isalpha() or self.next[:1] == "_"

    def _step(self, *, is_deep: bool) -> Callable[[Sequence[Found]], list[Found]]:
        if not self._starts_step():
            raise EvalError(f"invalid xpath: {self._path}: expected a step before {self.next or 'the end'}")
        axis = self._axis()
        predicates: list[Evaluate] = []
        while self._take("["):
            predicates.append(self.expression())
            self._expect("]")

        def step(nodes: Sequence[Found]) -> list[Found]:
            starts = _unique([inner for node in nodes for inner in _descendants(node)]) if is_deep else nodes
            found: list[Found] = []
            for start in starts:
                candidates = list(axis(start))
                for predicate in predicates:
                    candidates = _filtered(candidates, predicate)
                found += candidates
            return _unique(found)

        return step

    def _axis(self) -> Callable[[Found], Iterator[Found]]:
        if self._take("."):
            return lambda node: iter([node])
        if self._take(".."):
            return _parent
        if self._take("@"):
            name = self._name()
            return lambda node: _attributes(node, name)
        name = self._name()
        if self._take("("):
            self._expect(")")
            kinds = _TESTS.get(f"{name}()")
            if kinds is None:
                raise EvalError(f"invalid xpath: {self._path}: unknown function {name}()")
            return lambda node: (child for child in _children(node) if child.kind in kinds)
        return lambda node: (
            child for child in _children(node) if child.kind is Kind.ELEMENT and name in {"*", child.data}
        )

    def _name(self) -> str:
        name = self.next
        if name != "*" and not (name[:1].isalpha() or name[:1] == "_"):
            raise EvalError(f"invalid xpath: {self._path}: expected a name before {name or 'the end'}")
        self._position += 1
        return name


def _root(node: Found) -> Node:
    top = node.owner if isinstance(node, Attribute) else node
    while top.parent is not None:
        top = top.parent
    return top


def _children(node: Found) -> Sequence[Node]:
    return node.children if isinstance(node, Node) else ()


def _parent(node: Found) -> Iterator[Found]:
    parent = node.owner if isinstance(node, Attribute) else node.parent
    return iter([] if parent is None else [parent])


def _descendants(node: Found) -> Iterator[Found]:
    return node.walk() if isinstance(node, Node) else iter([node])


def _attributes(node: Found, name: str) -> Iterator[Found]:
    if isinstance(node, Node):
        yield from (Attribute(node, key, value) for key, value in node.attributes if name in {"*", key})


def _filtered(nodes: Sequence[Found], predicate: Evaluate) -> list[Found]:
    """Keep nodes by a predicate; a number means a position."""
    kept: list[Found] = []
    for position, node in enumerate(nodes, 1):
        result = predicate(Place(node, position, len(nodes)))
        if result == position if type(result) is float else _true(result):
            kept.append(node)
    return kept


def _unique(nodes: Sequence[Found]) -> list[Found]:
    seen: dict[object, Found] = {}
    for node in nodes:
        seen.setdefault((id(node.owner), node.name) if isinstance(node, Attribute) else id(node), node)
    return list(seen.values())


def _true(result: Result) -> bool:
    return bool(result)


def _strings(result: Result) -> list[str]:
    return [node.text for node in result] if isinstance(result, list) else [_string(result)]


def _string(result: Result) -> str:
    if isinstance(result, list):
        return str(result[0].text) if result else ""
    return f"{result:g}" if isinstance(result, float) else str(result)


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return float("nan")


def _compare(left: Result, sign: str, right: Result) -> bool:
    """Compare as XPath does: true if it holds for any pair of the nodes on both sides."""
    is_numeric = sign not in {"=", "!="} or float in {type(left), type(right)}
    for first in _strings(left):
        for second in _strings(right):
            a, b = (_number(first), _number(second)) if is_numeric else (first, second)
            holds = {"=": a == b, "!=": a != b}.get(sign)
            if holds is None:
                holds = {"<": a < b, "<=": a <= b, ">": a > b, ">=": a >= b}[sign]  # type: ignore[operator]
            if holds:
                return True
    return False


def _name_of(place: Place, _: list[Result]) -> str:
    return place.node.name if isinstance(place.node, Attribute) else place.node.data


_FUNCTIONS: Final[dict[str, tuple[Callable[[Place, list[Result]], Result], range]]] = {
    "contains": (lambda _, given: _string(given[1]) in _string(given[0]), range(2, 3)),
    "starts-with": (lambda _, given: _string(given[0]).startswith(_string(given[1])), range(2, 3)),
    "ends-with": (lambda _, given: _string(given[0]).endswith(_string(given[1])), range(2, 3)),
    "not": (lambda _, given: not _true(given[0]), range(1, 2)),
    "count": (lambda _, given: float(len(given[0])), range(1, 2)),
    "last": (lambda place, _: float(place.size), range(1)),
    "position": (lambda place, _: float(place.position), range(1)),
    "string-length": (lambda _, given: float(len(_string(given[0]))), range(1, 2)),
    "normalize-space": (lambda _, given: " ".join(_string(given[0]).split()), range(1, 2)),
    "name": (_name_of, range(1)),
    "local-name": (lambda place, given: _name_of(place, given).rpartition(":")[2], range(1)),
}

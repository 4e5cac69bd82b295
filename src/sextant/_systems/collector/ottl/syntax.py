"""The syntax tree of an OTTL statement. Every node has its offset in the source text."""

from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Literal:
    value: str | int | float | bool | bytes | None
    offset: int


@dataclass(frozen=True, slots=True)
class Symbol:
    """An enum, or the name of a function given as an argument."""

    name: str
    offset: int


@dataclass(frozen=True, slots=True)
class Segment:
    """One field of a path, with its index keys."""

    name: str
    keys: tuple[Node, ...]
    offset: int


@dataclass(frozen=True, slots=True)
class Path:
    segments: tuple[Segment, ...]
    offset: int

    def __str__(self) -> str:
        return ".".join(segment.name + "".join(f"[{_key(key)}]" for key in segment.keys) for segment in self.segments)


def _key(key: Node) -> str:
    return str(key.value) if isinstance(key, Literal) else ""


@dataclass(frozen=True, slots=True)
class Argument:
    name: str
    value: Node
    offset: int


@dataclass(frozen=True, slots=True)
class Call:
    function: str
    arguments: tuple[Argument, ...]
    keys: tuple[Node, ...]
    offset: int


@dataclass(frozen=True, slots=True)
class Items:
    """A list literal."""

    values: tuple[Node, ...]
    offset: int


@dataclass(frozen=True, slots=True)
class Mapping:
    pairs: tuple[tuple[Node, Node], ...]
    offset: int


@dataclass(frozen=True, slots=True)
class Lambda:
    parameters: tuple[str, ...]
    body: Node
    offset: int


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """An arithmetic operation. ``left`` is None for a unary sign."""

    operator: str
    left: Node | None
    right: Node
    offset: int


@dataclass(frozen=True, slots=True)
class Comparison:
    operator: str
    left: Node
    right: Node
    offset: int


@dataclass(frozen=True, slots=True)
class Logic:
    """A boolean operation. ``operator`` is ``and``, ``or`` or ``not``."""

    operator: str
    operands: tuple[Node, ...]
    offset: int


type Node = Literal | Symbol | Path | Call | Items | Mapping | Lambda | Arithmetic | Comparison | Logic


@dataclass(frozen=True, slots=True)
class Statement:
    editor: Call
    condition: Node | None = None


@dataclass(slots=True)
class Hints:
    """The paths, functions and enums that a statement uses, for context inference."""

    paths: list[Path] = field(default_factory=list)
    functions: set[str] = field(default_factory=set)
    symbols: set[str] = field(default_factory=set)

    def collect(self, root: Node) -> None:
        """Record the paths, functions and enums used under ``root``. Lambda parameters do not count as paths."""
        pending: list[tuple[Node, frozenset[str]]] = [(root, frozenset())]
        while pending:
            node, bound = pending.pop()
            match node:
                case Path() if node.segments[0].name not in bound:
                    self.paths.append(node)
                case Call():
                    self.functions.add(node.function)
                case Symbol():
                    self.symbols.add(node.name)
                case Lambda():
                    bound |= set(node.parameters)
                case _:
                    pass
            pending += [(child, bound) for child in children(node)]


def children(node: Node) -> Iterator[Node]:
    """Yield the direct children of a syntax tree node."""
    match node:
        case Path():
            yield from (key for segment in node.segments for key in segment.keys)
        case Call():
            yield from (argument.value for argument in node.arguments)
            yield from node.keys
        case Items():
            yield from node.values
        case Mapping():
            yield from (part for pair in node.pairs for part in pair)
        case Lambda():
            yield node.body
        case Arithmetic() | Comparison():
            yield from (side for side in (node.left, node.right) if side is not None)
        case Logic():
            yield from node.operands
        case _:
            pass

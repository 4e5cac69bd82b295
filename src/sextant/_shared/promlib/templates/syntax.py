"""The template syntax tree. ``str()`` of an operand is its text in error messages."""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.go.quoting import quote


@dataclass(frozen=True, slots=True)
class Dot:
    at: int

    def __str__(self) -> str:
        return "."


@dataclass(frozen=True, slots=True)
class Literal:
    """A constant in a template. ``text`` is its source text."""

    value: str | float | int | bool | None
    text: str
    at: int

    def __str__(self) -> str:
        return self.text


@dataclass(frozen=True, slots=True)
class Field:
    """A chain of field accesses on the template's current value (dot), such as ``.Labels.job``."""

    names: tuple[str, ...]
    at: int

    def __str__(self) -> str:
        return "".join(f".{name}" for name in self.names)


@dataclass(frozen=True, slots=True)
class Variable:
    """A template variable with optional field accesses, such as ``$labels.job``."""

    name: str
    names: tuple[str, ...]
    at: int

    def __str__(self) -> str:
        return self.name + "".join(f".{name}" for name in self.names)


@dataclass(frozen=True, slots=True)
class Function:
    name: str
    at: int

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Chain:
    """A parenthesized pipeline followed by field accesses, such as ``(pipeline).Field``."""

    pipeline: Pipeline
    names: tuple[str, ...]
    at: int

    def __str__(self) -> str:
        return f"({self.pipeline})" + "".join(f".{name}" for name in self.names)


Operand = Dot | Literal | Field | Variable | Function | Chain


@dataclass(frozen=True, slots=True)
class Command:
    """One command of a template pipeline: a function or value, and its arguments."""

    operands: tuple[Operand, ...]
    at: int

    def __str__(self) -> str:
        return " ".join(map(str, self.operands))


@dataclass(frozen=True, slots=True)
class Pipeline:
    """A pipeline: commands that each get the previous result as last argument, and the variables it assigns."""

    commands: tuple[Command, ...]
    variables: tuple[str, ...]
    is_assignment: bool
    at: int

    def __str__(self) -> str:
        sign = "=" if self.is_assignment else ":="
        head = f"{', '.join(self.variables)} {sign} " if self.variables else ""
        return head + " | ".join(map(str, self.commands))


@dataclass(frozen=True, slots=True)
class Text:
    text: str


@dataclass(frozen=True, slots=True)
class Action:
    pipeline: Pipeline


@dataclass(frozen=True, slots=True)
class Branch:
    """An ``if``, ``with`` or ``range`` action of a template."""

    kind: str
    pipeline: Pipeline
    body: tuple[Node, ...]
    otherwise: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Include:
    """A ``{{template "name"}}`` action, which executes another template."""

    name: str
    pipeline: Pipeline | None
    at: int

    def __str__(self) -> str:
        return f"{{{{template {quote(self.name)}{f' {self.pipeline}' if self.pipeline else ''}}}}}"


@dataclass(frozen=True, slots=True)
class Jump:
    """A ``{{break}}`` or ``{{continue}}`` action in a ``range`` loop."""

    kind: str


type Node = Text | Action | Branch | Include | Jump


@dataclass(slots=True)
class Template:
    """A parsed template, with the named templates that it defines."""

    name: str
    text: str
    body: tuple[Node, ...] = ()
    defined: dict[str, tuple[Node, ...]] = field(default_factory=dict)

    def line(self, at: int) -> int:
        return self.text.count("\n", 0, at) + 1

    def place(self, at: int) -> str:
        """Format a position as ``name:line:column`` for error messages. The column counts bytes from zero."""
        start = self.text.rfind("\n", 0, at) + 1
        return f"{self.name}:{self.line(at)}:{len(self.text[start:at].encode('utf-8', 'replace'))}"

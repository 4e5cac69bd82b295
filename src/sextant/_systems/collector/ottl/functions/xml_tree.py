"""The XML tree model and parser. Multiple root elements are allowed; DTDs and custom entities are not processed."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from sextant._systems.collector.ottl.errors import EvalError

MAX_DEPTH: Final = 200
_ENTITIES: Final = {"lt": "<", "gt": ">", "amp": "&", "quot": '"', "apos": "'"}
_ESCAPES: Final = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&#34;", "'": "&#39;"})
_SPACE: Final = " \t\r\n"


class Kind(Enum):
    """The type of an XML node."""

    DOCUMENT = auto()
    ELEMENT = auto()
    TEXT = auto()
    CDATA = auto()
    COMMENT = auto()
    INSTRUCTION = auto()


@dataclass(eq=False, slots=True)
class Node:
    """A node of an XML tree. ``data`` is the tag name for an element, and the text for other kinds."""

    kind: Kind
    data: str = ""
    attributes: list[tuple[str, str]] = field(default_factory=list)
    children: list[Node] = field(default_factory=list)
    parent: Node | None = None

    def append(self, child: Node) -> None:
        child.parent = self
        self.children.append(child)

    def walk(self) -> Iterator[Node]:
        """Yield this node and all its descendants, in document order."""
        yield self
        for child in self.children:
            yield from child.walk()

    @property
    def text(self) -> str:
        """The node's XPath string value: all the text that it contains."""
        if self.kind not in {Kind.DOCUMENT, Kind.ELEMENT}:
            return self.data
        return "".join(node.data for node in self.walk() if node.kind in {Kind.TEXT, Kind.CDATA})


def parse_markup(text: str) -> Node:
    return _Reader(text).document()


def write_markup(node: Node) -> str:
    """Serialize a node as XML. As in the Collector, every element has an explicit end tag."""
    match node.kind:
        case Kind.DOCUMENT:
            return "".join(map(write_markup, node.children))
        case Kind.TEXT:
            return node.data.translate(_ESCAPES)
        case Kind.CDATA:
            return f"<![CDATA[{node.data}]]>"
        case Kind.COMMENT:
            return f"<!--{node.data}-->"
        case Kind.INSTRUCTION:
            return f"<?{node.data}?>"
        case _:
            attributes = "".join(f' {name}="{value.translate(_ESCAPES)}"' for name, value in node.attributes)
            return f"<{node.data}{attributes}>{''.join(map(write_markup, node.children))}</{node.data}>"


class _Reader:
    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0
        self._document = Node(Kind.DOCUMENT)
        self._open = [self._document]

    def document(self) -> Node:
        while self._position < len(self._text):
            if self._text[self._position] == "<":
                self._tag()
            else:
                self._add(Kind.TEXT, self._decoded(self._until("<", is_optional=True)))
        if len(self._open) > 1:
            raise self._fail("unexpected EOF")
        if not any(child.kind is Kind.ELEMENT for child in self._document.children):
            raise EvalError("parse xml: invalid XML document")
        return self._document

    def _tag(self) -> None:
        for start, end, kind in (("<!--", "-->", Kind.COMMENT), ("<![CDATA[", "]]>", Kind.CDATA)):
            if self._skip(start):
                self._add(kind, self._until(end))
                self._position += len(end)
                return
        if self._skip("<?"):
            self._add(Kind.INSTRUCTION, self._until("?>"))
            self._position += 2
        elif self._skip("<!"):
            if "[" in self._until(">"):
                raise self._fail("document types with definitions are not supported")
            self._position += 1
        elif self._skip("</"):
            self._end_tag()
        else:
            self._position += 1
            self._start_tag()

    def _start_tag(self) -> None:
        element = Node(Kind.ELEMENT, self._name())
        self._open[-1].append(element)
        while True:
            self._skip_space()
            if self._skip("/>"):
                return
            if self._skip(">"):
                self._open.append(element)
                if len(self._open) > MAX_DEPTH:
                    raise self._fail(f"exceeds the maximum nesting depth of {MAX_DEPTH}")
                return
            name = self._name()
            self._skip_space()
            if not self._skip("="):
                raise self._fail("attribute name without = in element")
            self._skip_space()
            quote = self._text[self._position : self._position + 1]
            if quote not in {'"', "'"}:
                raise self._fail("unquoted or missing attribute value in element")
            self._position += 1
            element.attributes.append((name, self._decoded(self._until(quote))))
            self._position += 1

    def _end_tag(self) -> None:
        name = self._name()
        self._skip_space()
        if not self._skip(">"):
            raise self._fail(f"invalid characters between </{name} and >")
        if len(self._open) == 1:
            raise self._fail(f"unexpected end element </{name}>")
        opened = self._open.pop()
        if opened.data != name:
            raise self._fail(f"element <{opened.data}> closed by </{name}>")

    def _add(self, kind: Kind, data: str) -> None:
        self._open[-1].append(Node(kind, data))

    def _name(self) -> str:
        start = self._position
        while self._position < len(self._text) and self._text[self._position] not in f"{_SPACE}/>=<\"'":
            self._position += 1
        if start == self._position:
            raise self._fail("expected element name after <" if self._position < len(self._text) else "unexpected EOF")
        return self._text[start : self._position]

    def _skip(self, text: str) -> bool:
        is_here = self._text.startswith(text, self._position)
        self._position += len(text) * is_here
        return is_here

    def _skip_space(self) -> None:
        while self._position < len(self._text) and self._text[self._position] in _SPACE:
            self._position += 1

    def _until(self, end: str, *, is_optional: bool = False) -> str:
        place = self._text.find(end, self._position)
        if place < 0:
            if not is_optional:
                raise self._fail("unexpected EOF")
            place = len(self._text)
        found = self._text[self._position : place]
        self._position = place
        return found

    def _decoded(self, text: str) -> str:
        if "&" not in text:
            return text
        first, *rest = text.split("&")
        pieces = [first]
        for piece in rest:
            name, found, after = piece.partition(";")
            pieces += (self._entity(name, is_closed=bool(found)), after)
        return "".join(pieces)

    def _entity(self, name: str, *, is_closed: bool) -> str:
        digits, base = (name[2:], 16) if name.startswith("#x") else (name[1:], 10)
        if is_closed and name in _ENTITIES:
            return _ENTITIES[name]
        if is_closed and name.startswith("#") and digits.isalnum() and len(digits) < 8:
            try:
                return chr(int(digits, base))
            except ValueError, OverflowError:
                pass  # told below
        raise self._fail(f"invalid character entity &{name[:20]}{';' if is_closed else ' (no semicolon)'}")

    def _fail(self, problem: str) -> EvalError:
        line = self._text.count("\n", 0, self._position) + 1
        return EvalError(f"parse xml: XML syntax error on line {line}: {problem}")

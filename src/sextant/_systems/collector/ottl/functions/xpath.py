"""XPath 1.0 over ``xml_tree`` documents, evaluated by lxml.

lxml gets a copy of the parsed tree and never the text, so it cannot load an entity, a file or a URL. One element of the
copy stands for the document, which may have several roots. Prefixes match as they are written, as in the Collector.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from importlib import import_module
from typing import Any, Final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.xml_tree import Kind, Node

MAX_NESTING: Final = 30
_TOKEN: Final = re.compile(
    r"""(?P<name>[^\W\d][\w.-]*(?::(?:[\w.-]+|\*))?|\*)(?P<call>\s*\()?|"[^"]*"|'[^']*'|//?|\S"""
)
_STEP: Final = re.compile(r"\s*(?:[^\W\d]|[*@.])")
_UPWARD_AXIS: Final = re.compile(r"(?:parent|ancestor|self)\s*::\s*$")
_FUNCTIONS: Final = re.compile(
    "text|comment|node|processing-instruction|last|position|count|name|local-name|string|concat|starts-with|ends-with|"
    "contains|substring|substring-before|substring-after|string-length|normalize-space|translate|boolean|not|true|"
    "false|number|sum|floor|ceiling|round"
)
_NAME: Final = re.compile(r"(?:([A-Za-z_][\w.-]*):)?(.*)", re.ASCII | re.DOTALL)
_NOT_XML: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


@dataclass(frozen=True, slots=True)
class Attribute:
    """An XML attribute selected by an XPath expression."""

    owner: Node
    name: str
    value: str

    @property
    def text(self) -> str:
        return self.value


Found = Node | Attribute
Evaluate = Callable[[Node], list[Found]]


def select(document: Node, path: str) -> list[Found]:
    """Return the nodes that ``path`` selects, in document order."""
    return compile_path(path)(document)


@lru_cache(maxsize=256)
def compile_path(path: str) -> Evaluate:
    """Return a function that evaluates ``path`` on a document.

    Raises:
        EvalError: the path is invalid.

    """
    etree = import_module("lxml.etree")
    anchored, prefixes = _anchor(path)
    try:
        compiled = etree.XPath(
            anchored,
            namespaces={prefix: _namespace(prefix) for prefix in prefixes},
            extensions={(None, "ends-with"): _ends_with},
            regexp=False,
        )
    except (etree.XPathError, ValueError) as error:
        raise EvalError(f"invalid xpath: {path}: {error}") from None

    def evaluate(document: Node) -> list[Found]:
        copy = _Copy(etree, document)
        try:
            results = compiled(copy.root)
        except (etree.XPathError, TypeError) as error:
            raise EvalError(f"invalid xpath: {path}: {error}") from None
        if not isinstance(results, list):
            raise EvalError(f"invalid xpath: {path} does not select nodes")
        return [node for result in results for node in copy.originals(result)]

    return evaluate


def _anchor(path: str) -> tuple[str, set[str]]:
    """Rewrite an XPath expression for the lxml copy, where a root element stands for the document.

    Return the expression with its absolute paths starting at that element, and the namespace prefixes that it uses.
    """
    pieces: list[str] = []
    prefixes: set[str] = set()
    end = depth = 0
    follows_operand = False  # tells operators from names, see section 3.7 of XPath 1.0
    for match in _TOKEN.finditer(path):
        token, name = match[0], match["name"]
        if name and not follows_operand:
            if match["call"] and not _FUNCTIONS.fullmatch(name):
                raise EvalError(f"invalid xpath: {path}: unknown function {name}()")
            prefixes.update(name.split(":")[:-1])
            if name == "*" and _UPWARD_AXIS.search(path, 0, match.start()):
                token = "*[parent::*]"  # noqa: S105 - the element that stands for the document is not one
        elif token[0] == "/" and not follows_operand:
            token = f"/*{token}" if token == "//" or _STEP.match(path, match.end()) else "/*"  # noqa: S105
        depth += (token[-1] in "([") - (token in {")", "]"})
        if depth >= MAX_NESTING:
            raise EvalError(f"invalid xpath: more than {MAX_NESTING} levels")
        follows_operand = not (follows_operand or match["call"]) if name else token[-1] not in "/@:([,|+-=!<>"
        pieces += (path[end : match.start()], token)
        end = match.end()
    if depth:
        raise EvalError(f"invalid xpath: {path}: unbalanced brackets")
    return "".join(pieces), prefixes


def _namespace(prefix: str) -> str:
    return "http://www.w3.org/XML/1998/namespace" if prefix == "xml" else f"urn:prefix:{prefix}"


def _ends_with(_context: object, text: Any, suffix: Any) -> bool:
    return _string(text).endswith(_string(suffix))


def _string(value: Any) -> str:
    if isinstance(value, list):
        value = value[0] if value else ""
    if hasattr(value, "tag"):
        return "".join(value.itertext()) if isinstance(value.tag, str) else str(value.text)
    return f"{value:g}" if isinstance(value, float) else str(value)


class _Copy:
    """An lxml copy of an XML document, with a mapping back to the original nodes.

    Elements with invalid XML names match only ``*``.
    """

    def __init__(self, etree: Any, document: Node) -> None:
        self._etree = etree
        self.root = etree.Element("_")
        self._nodes: dict[tuple[Any, str], list[Found]] = {}
        self._fill(self.root, document)

    def originals(self, result: Any) -> list[Found]:
        if isinstance(result, str):
            return self._nodes[result.getparent(), result.attrname or ("#tail" if result.is_tail else "#text")]  # type: ignore[attr-defined]
        return self._nodes.get((result, ""), [])

    def _fill(self, element: Any, node: Node) -> None:
        self._nodes[element, ""] = [node]
        for name, value in node.attributes:
            key = self._qualified(name)
            element.set(key, _NOT_XML.sub("\ufffd", value))
            self._nodes.setdefault((element, key), []).append(Attribute(node, name, value))
        runs: dict[tuple[Any, str], list[Found]] = {}  # XPath joins adjacent text and CDATA
        place = (element, "#text")
        for child in node.children:
            if child.kind in {Kind.TEXT, Kind.CDATA}:
                runs.setdefault(place, []).append(child)
            else:
                place = (self._append(element, child), "#tail")
        for (owner, slot), texts in runs.items():
            setattr(owner, slot[1:], _NOT_XML.sub("\ufffd", "".join(text.text for text in texts)) or None)
        self._nodes |= runs

    def _append(self, parent: Any, node: Node) -> Any:
        if node.kind is Kind.ELEMENT:
            prefixes = {_split(name)[0] for name in (node.data, *dict(node.attributes))} - {"", "xml"}
            namespaces = {prefix: _namespace(prefix) for prefix in prefixes}
            copy = self._etree.SubElement(parent, self._qualified(node.data), nsmap=namespaces)
        else:
            copy = self._etree.Comment() if node.kind is Kind.COMMENT else self._etree.PI("_")
            copy.text = _NOT_XML.sub("\ufffd", node.data)
            parent.append(copy)
        self._fill(copy, node)
        return copy

    def _qualified(self, name: str) -> str:
        prefix, local = _split(name)
        try:
            return (
                "_" if local.startswith("{") else str(self._etree.QName(_namespace(prefix) if prefix else None, local))
            )
        except ValueError:
            return "_"


def _split(name: str) -> tuple[str, str]:
    match = _NAME.fullmatch(name)
    assert match is not None
    return match[1] or "", match[2]

"""The converters that read and edit XML."""

from collections import Counter
from typing import Final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.xml_tree import Kind, Node, parse_markup, write_markup
from sextant._systems.collector.ottl.functions.xpath import Attribute, compile_path, select
from sextant._systems.collector.ottl.signature import STRING, Functions, Type, declare
from sextant._systems.collector.ottl.values import Value

XML: Final[Functions] = {}
_TARGET: Final = ("target", STRING)


def _checked(value: Value) -> str:
    path: str = STRING.convert(value)
    compile_path(path)
    return path


_XPATH: Final = Type(_checked, is_strict=True)


@declare(XML, "ParseXML", _TARGET)
def parse_xml(target: str) -> dict[str, Value]:
    """OTTL's ``ParseXML``: convert each element to a map of its tag, attributes, content and children."""
    roots = [child for child in parse_markup(target).children if child.kind is Kind.ELEMENT]
    if len(roots) != 1:
        raise EvalError("trailing bytes after parsing xml")
    return _element(roots[0])


def _element(element: Node) -> dict[str, Value]:
    result: dict[str, Value] = {"tag": element.data}
    texts = [child.data.strip() for child in element.children if child.kind in {Kind.TEXT, Kind.CDATA}]
    if content := "".join(texts):
        result["content"] = content
    if element.attributes:
        result["attributes"] = dict(element.attributes)
    children = [_element(child) for child in element.children if child.kind is Kind.ELEMENT]
    if children:
        result["children"] = children
    return result


@declare(XML, "ParseSimplifiedXML", _TARGET)
def parse_simplified_xml(target: str) -> dict[str, Value]:
    """OTTL's ``ParseSimplifiedXML``: leaf elements become strings, nested ones maps, and repeated ones lists."""
    return _simplified(parse_markup(target))


def _simplified(parent: Node) -> dict[str, Value]:
    elements = [child for child in parent.children if child.kind is Kind.ELEMENT]
    counts = Counter(element.data for element in elements)
    result: dict[str, Value] = {}
    for element in elements:
        if not element.children:
            continue
        value: Value = _leaf(element) or _simplified(element)
        if counts[element.data] > 1:
            result.setdefault(element.data, [])
            if value:
                result[element.data].append(value)
        elif value:
            result[element.data] = value
    return result


def _leaf(element: Node) -> str:
    """Return the first text node of a leaf element, or "" if the element has child elements."""
    if any(child.kind is Kind.ELEMENT for child in element.children):
        return ""
    return next((child.data for child in element.children if child.kind in {Kind.TEXT, Kind.CDATA}), "")


@declare(XML, "GetXML", _TARGET, ("xpath", _XPATH))
def get_xml(target: str, xpath: str) -> str:
    found = select(parse_markup(target), xpath)
    return "".join(
        node.value
        if isinstance(node, Attribute)
        else node.data
        if node.kind in {Kind.TEXT, Kind.CDATA}
        else write_markup(node)
        for node in found
    )


@declare(XML, "RemoveXML", _TARGET, ("xpath", _XPATH))
def remove_xml(target: str, xpath: str) -> str:
    document = parse_markup(target)
    for node in select(document, xpath):
        if isinstance(node, Attribute):
            node.owner.attributes = [pair for pair in node.owner.attributes if pair[0] != node.name]
        elif node.parent is not None:
            node.parent.children = [child for child in node.parent.children if child is not node]
    return write_markup(document)


@declare(XML, "InsertXML", _TARGET, ("xpath", _XPATH), ("value", STRING))
def insert_xml(target: str, xpath: str, value: str) -> str:
    document = parse_markup(target)
    for node in select(document, xpath):
        if isinstance(node, Attribute) or node.kind not in {Kind.ELEMENT, Kind.DOCUMENT}:
            raise EvalError("InsertXML XPath selected non-element")
        for child in parse_markup(value).children:
            node.append(child)
    return write_markup(document)


@declare(XML, "ConvertAttributesToElementsXML", _TARGET, ("xpath", _XPATH, "//*"))
def convert_attributes(target: str, xpath: str) -> str:
    document = parse_markup(target)
    for node in select(document, xpath):
        if isinstance(node, Attribute) or node.kind is not Kind.ELEMENT:
            continue
        for name, value in node.attributes:
            element = Node(Kind.ELEMENT, name)
            element.append(Node(Kind.TEXT, value))
            node.append(element)
        node.attributes = []
    return write_markup(document)


@declare(XML, "ConvertTextToElementsXML", _TARGET, ("xpath", _XPATH, "/"), ("element_name", STRING, "value"))
def convert_text(target: str, xpath: str, element_name: str) -> str:
    document = parse_markup(target)
    for node in select(document, xpath):
        if isinstance(node, Node):
            _wrap_texts(node, element_name)
    return write_markup(document)


def _wrap_texts(node: Node, name: str) -> None:
    """Wrap each text node that has siblings in a new element called ``name``, recursively."""
    for child in node.children:
        if child.kind is Kind.ELEMENT:
            _wrap_texts(child, name)
    texts = [child for child in node.children if child.kind is Kind.TEXT]
    elements = sum(child.kind is Kind.ELEMENT for child in node.children)
    if not texts or len(texts) + elements <= 1:
        return
    for text in texts:
        text.append(Node(Kind.TEXT, text.data))
        text.kind, text.data = Kind.ELEMENT, name

"""What only earlier releases' callers of the collector need."""

from dataclasses import dataclass
from typing import Any, TypeAlias

from sextant.telemetry.ottl.functions.xml_tree import Node
from sextant.telemetry.ottl.functions.xpath import Attribute

Result: TypeAlias = Any
"""The value of an XPath expression: a list of nodes, a string, a number or a boolean."""


@dataclass(frozen=True, slots=True)
class Place:
    """XPath's evaluation context: the context node, its position and the context size."""

    node: Node | Attribute
    position: int
    size: int

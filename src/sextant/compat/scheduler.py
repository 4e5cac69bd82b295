"""What only earlier releases' callers of the scheduler need."""

from collections.abc import Mapping

from sextant.foundation.jsonio import JSONMapping
from sextant.scheduler.selectors import _requirement, node_term


def matches_term(term: JSONMapping, labels: Mapping[str, str], node_name: str) -> bool:
    """Whether a node satisfies all requirements of a node selector term. An empty term matches no node."""
    return node_term(term).matches(labels, node_name)


def matches_expression(expression: JSONMapping, values: Mapping[str, str]) -> bool:
    """Whether labels (or fields) satisfy one node selector requirement."""
    return _requirement(expression).matches(values)

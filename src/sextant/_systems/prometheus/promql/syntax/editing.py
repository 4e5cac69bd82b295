"""Changes the matchers of all selectors of a query: ``promtool promql label-matchers``."""

from dataclasses import replace

from sextant._shared.promlib.model.labels import Matcher, MatchOp
from sextant._systems.prometheus.promql.syntax.ast import Expr, VectorSelector
from sextant._systems.prometheus.promql.syntax.rewriting import each_selector


def with_matcher(expr: Expr, name: str, op: MatchOp, value: str) -> Expr:
    """Set a label matcher on every selector of the expression, replacing existing matchers for that label."""

    def change(selector: VectorSelector) -> VectorSelector:
        matcher = Matcher(name, op, value)
        if not any(known.name == name for known in selector.matchers):
            return replace(selector, matchers=(*selector.matchers, matcher))
        matchers = tuple(matcher if known.name == name else known for known in selector.matchers)
        return replace(selector, matchers=matchers)

    return each_selector(expr, change)


def without_matcher(expr: Expr, name: str) -> Expr:
    """Remove the matchers for a label from every selector of the expression."""

    def change(selector: VectorSelector) -> VectorSelector:
        return replace(selector, matchers=tuple(known for known in selector.matchers if known.name != name))

    return each_selector(expr, change)

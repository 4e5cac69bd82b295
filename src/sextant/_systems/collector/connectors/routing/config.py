"""Configuration of the ``routing`` connector."""

from typing import Final, Literal

import msgspec

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.component import Config
from sextant._systems.collector.connectors.routing.functions import functions_for
from sextant._systems.collector.ottl.errors import ParseError
from sextant._systems.collector.ottl.inference import infer
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.statements import ErrorMode, Parser, Statement
from sextant._systems.collector.processors.ottl_environment import TIMELESS

CONTEXTS: Final = ("resource", "span", "metric", "datapoint", "log", "otelcol")
_REQUEST: Final = Regex(r'request\["([^"]+)"\]\s*(==|!=)\s*("(?:[^"\\]|\\.)*")')


class Route(Config, frozen=True):
    """A routing table entry: target pipelines, and either a ``condition`` or a ``route() where ...`` statement."""

    context: str = ""
    statement: str = ""
    condition: str = ""
    action: Literal["", "move", "copy"] = "move"
    pipelines: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.statement and not self.condition:
            raise ValueError("invalid route: no condition or statement provided")
        if self.statement and self.condition:
            raise ValueError("invalid route: both condition and statement provided")
        if not self.pipelines:
            raise ValueError("invalid route: no pipelines defined")
        if self.context not in {"", "request", *CONTEXTS}:
            raise ValueError(f"invalid context: {self.context}")

    def read(self, environment: Environment) -> tuple[str, Statement]:
        """Compile the route, and return its OTTL context name and statement.

        Raises:
            ParseError: the condition or statement is invalid.

        """
        context, text = self.context, self.statement or f"route() where {self.condition}"
        if context == "request":
            found = _REQUEST.groups(self.condition.strip())
            if found is None or found[0] != self.condition.strip():
                raise ParseError("condition must have format 'request[\"<name>\"] <comparator> <value>'")
            _, name, sign, value = found
            context, text = "otelcol", f'route() where otelcol.client.metadata["{name}"][0] {sign} {value}'
        if context:
            return context, Parser(context, functions_for(context), environment).statement(text)
        try:
            context = infer(CONTEXTS, functions_for, [text])
            return context, Parser(context, functions_for(context), environment, needs_context_names=True).statement(
                text
            )
        except ParseError:
            # what names no context is about resources
            try:
                return "resource", Parser("resource", functions_for("resource"), environment).statement(text)
            except ParseError:
                pass
            raise


class RoutingConfig(Config, frozen=True):
    """Configuration of the ``routing`` connector.

    Routes are evaluated in order, and unmatched data goes to ``default_pipelines``.
    """

    error_mode: ErrorMode = ErrorMode.IGNORE
    default_pipelines: list[str] = msgspec.field(default_factory=list)
    table: list[Route] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.table:
            raise ValueError("invalid routing table: the routing table is empty")
        for index, route in enumerate(self.table):
            try:
                route.read(TIMELESS)
            except ParseError as error:
                raise ValueError(f"table[{index}]: {error}") from error

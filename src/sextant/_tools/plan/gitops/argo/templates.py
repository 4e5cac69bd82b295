"""The two template styles of an ApplicationSet: Go templates, and ``{{name}}`` with flat parameters.

Each string of a template is expanded on its own, keys too. Go templates run on the engine of the alert templates.
"""

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.promlib.templates.errors import TemplateError
from sextant._shared.promlib.templates.executor import Execution
from sextant._shared.promlib.templates.functions import SHORT_CIRCUIT, Function
from sextant._shared.promlib.templates.parser import parse
from sextant._shared.promlib.templates.syntax import Branch, Command, Node, Operand, Template
from sextant._tools.plan.gitops.argo.functions import FUNCTIONS
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_PLACEHOLDER = re.compile(r"\{\{([^{}]*)\}\}")
_BUDGET = 50_000_000
"""What one ApplicationSet may spend. A character costs 1."""
_VALUE_COST = 20


class MissingKeyError(RenderError):
    """A template names a parameter that does not exist, under ``missingkey=error``."""


class Templates:
    """Expands the templates of one ApplicationSet, within a budget of time and memory."""

    def __init__(self, *, is_go: bool, options: Sequence[str] = ()) -> None:
        self.is_go = is_go
        self._is_strict = "missingkey=error" in options
        self._budget = _BUDGET

    def expand(self, value: Any, parameters: JSONObject) -> Any:
        """Return a JSON value with all its strings expanded."""
        if isinstance(value, dict):
            return {self.expand(key, parameters): self.expand(item, parameters) for key, item in value.items()}
        if isinstance(value, list):
            return [self.expand(item, parameters) for item in value]
        self.spend(value)
        return self._text(value, parameters, is_strict=self._is_strict) if isinstance(value, str) else value

    def expand_known(self, text: str, parameters: JSONObject) -> str:
        """Expand a string, or leave it for later if it needs more parameters."""
        try:
            return self._text(text, parameters, is_strict=True)
        except MissingKeyError:
            return text

    def spend(self, value: Any) -> Any:
        """Charge a value against the limit on expansion, and return it."""
        self._budget -= _VALUE_COST + (len(value) if isinstance(value, str) else 0)
        if self._budget < 0:
            raise UnavailableError("its templates produce too much")
        if isinstance(value, dict):
            self.spend([*value, *value.values()])
        elif isinstance(value, list):
            for item in value:
                self.spend(item)
        return value

    def _text(self, text: str, parameters: JSONObject, *, is_strict: bool) -> str:
        def replacement(placeholder: re.Match[str]) -> str:
            value = self.spend(parameters.get(placeholder[1].strip()))
            return value if isinstance(value, str) else placeholder[0]

        if not self.is_go or "{{" not in text:
            return _PLACEHOLDER.sub(replacement, text)
        try:
            return _Execution(_parsed(text), parameters, self.spend, is_strict=is_strict).run()
        except (TemplateError, RecursionError) as error:
            raise UnavailableError(f"a template cannot be evaluated here: {error}") from error


@lru_cache(maxsize=1024)
def _parsed(text: str) -> Template:
    try:
        return parse("template", text, frozenset({*FUNCTIONS, *SHORT_CIRCUIT}))
    except TemplateError as error:
        if re.search(r'function "\w+" not defined', str(error)):  # Sprig may have it
            raise
        raise RenderError(str(error)) from error


class _Execution(Execution):
    """An execution on JSON data, in which each step is paid for."""

    def __init__(self, template: Template, data: JSONObject, spend: Callable[[Any], Any], *, is_strict: bool) -> None:
        super().__init__(template, data, FUNCTIONS)
        self._spend = spend
        self._is_strict = is_strict

    def _fields(self, node: Operand, value: Any, names: Sequence[str]) -> Any:
        for name in names:
            if not isinstance(value, dict | None):
                raise RenderError(f"template: {node}: only a mapping has the field {name}")
            if self._is_strict and name not in (value or ()):
                raise MissingKeyError(f'template: {node}: map has no entry for key "{name}"')
            value = (value or {}).get(name)
        return value

    def _invoke(self, node: Command | Operand, name: str, function: Function, arguments: Sequence[Any]) -> Any:
        return self._spend(super()._invoke(node, name, function, self._spend(arguments)))

    def _items(self, node: Branch, value: Any) -> list[tuple[Any, Any]]:
        return list(self._spend(super()._items(node, value)))

    def _walk(self, nodes: Sequence[Node], dot: Any) -> None:
        super()._walk(self._spend(list(nodes)), dot)

    def _write(self, text: str) -> None:
        super()._write(self._spend(text))

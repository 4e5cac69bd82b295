"""Template execution."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.templates.errors import CallError, TemplateError
from sextant._shared.promlib.templates.functions import BUILTIN, PROMETHEUS, SHORT_CIRCUIT, Function, is_true
from sextant._shared.promlib.templates.methods import method_of
from sextant._shared.promlib.templates.printf import text_of, type_name
from sextant._shared.promlib.templates.syntax import (
    Action,
    Branch,
    Chain,
    Command,
    Dot,
    Field,
    Include,
    Jump,
    Literal,
    Node,
    Operand,
    Pipeline,
    Template,
    Text,
    Variable,
)
from sextant._shared.promlib.templates.syntax import Function as FunctionName

MAX_STEPS: Final = 1_000_000
"""Maximum number of nodes executed in one expansion."""
MAX_OUTPUT: Final = 1 << 22
"""Maximum output length, in characters."""
MAX_DEPTH: Final = 60
"""Maximum nesting depth of ``template`` calls."""
_NOTHING: Final = object()


class _BreakError(Exception):
    """Signals ``break`` in a ``range`` loop."""


class _ContinueError(Exception):
    """Signals ``continue`` in a ``range`` loop."""


class Execution:
    """The state of one template execution."""

    def __init__(self, template: Template, data: Any, functions: Mapping[str, Function]) -> None:
        self._template = template
        self._functions = {**BUILTIN, **PROMETHEUS, **functions}
        self._variables: list[tuple[str, Any]] = [("$", data)]
        self._data = data
        self._output: list[str] = []
        self._size = 0
        self._steps = 0
        self._depth = 0

    def run(self) -> str:
        """Execute the template and return its output.

        Raises:
            TemplateError: execution failed or exceeded a limit.

        """
        self._walk(self._template.body, self._data)
        return "".join(self._output)

    def _fail(self, node: Any, reason: str) -> TemplateError:
        text = str(node)
        name = self._template.name
        place = self._template.place(node.at)
        return TemplateError(f"template: {place}: executing {quote(name)} at <{text}>: {reason}")

    def _write(self, text: str) -> None:
        self._size += len(text)
        if self._size > MAX_OUTPUT:
            raise TemplateError(f"template: {self._template.name}: output is longer than {MAX_OUTPUT} characters")
        self._output.append(text)

    def _walk(self, nodes: Sequence[Node], dot: Any) -> None:
        known = len(self._variables)
        for node in nodes:
            self._steps += 1
            if self._steps > MAX_STEPS:
                raise TemplateError(f"template: {self._template.name}: more than {MAX_STEPS} steps")
            match node:
                case Text(text=text):
                    self._write(text)
                case Action(pipeline=pipeline):
                    value = self._pipeline(pipeline, dot)
                    if not pipeline.variables:
                        self._write("<no value>" if value is None else text_of(value))
                case Branch(kind="range"):
                    self._range(node, dot)
                case Branch():
                    self._branch(node, dot)
                case Include():
                    self._include(node, dot)
                case Jump(kind=kind):
                    raise _BreakError if kind == "break" else _ContinueError
        del self._variables[known:]

    def _branch(self, node: Branch, dot: Any) -> None:
        known = len(self._variables)
        value = self._pipeline(node.pipeline, dot)
        if is_true(value):
            self._walk(node.body, value if node.kind == "with" else dot)
        else:
            self._walk(node.otherwise, dot)
        del self._variables[known:]

    def _range(self, node: Branch, dot: Any) -> None:
        known = len(self._variables)
        names = node.pipeline.variables
        value = self._pipeline(node.pipeline, dot, declares=False)
        items = self._items(node, value)
        for key, item in items:
            for name, part in zip(names, (item,) if len(names) == 1 else (key, item), strict=False):
                if node.pipeline.is_assignment:
                    self._assign(name, part)
                else:
                    self._variables.append((name, part))
            try:
                self._walk(node.body, item)
            except _ContinueError:
                continue
            except _BreakError:
                break
            finally:
                del self._variables[known:]
        if not items:
            self._walk(node.otherwise, dot)

    def _items(self, node: Branch, value: Any) -> list[tuple[Any, Any]]:
        if value is None:
            return []
        if isinstance(value, Mapping):
            return [(key, value[key]) for key in sorted(value)]
        if isinstance(value, int) and not isinstance(value, bool):
            return [(number, number) for number in range(min(value, MAX_STEPS))]
        if isinstance(value, Sequence) and not isinstance(value, str):
            return list(enumerate(value))
        raise self._fail(node.pipeline, f"range can't iterate over {text_of(value)}")

    def _include(self, node: Include, dot: Any) -> None:
        body = self._template.defined.get(node.name)
        if body is None:
            raise self._fail(node, f"template {quote(node.name)} not defined")
        if self._depth >= MAX_DEPTH:
            raise self._fail(node, f"exceeded maximum template depth ({MAX_DEPTH})")
        value = None if node.pipeline is None else self._pipeline(node.pipeline, dot)
        variables, self._variables = self._variables, [("$", value)]
        self._depth += 1
        self._walk(body, value)
        self._depth -= 1
        self._variables = variables

    def _assign(self, name: str, value: Any) -> None:
        for place in range(len(self._variables) - 1, -1, -1):
            if self._variables[place][0] == name:
                self._variables[place] = (name, value)
                return

    def _pipeline(self, pipeline: Pipeline, dot: Any, *, declares: bool = True) -> Any:
        value: Any = _NOTHING
        for command in pipeline.commands:
            value = self._command(command, dot, value)
        for name in pipeline.variables if declares else ():
            if pipeline.is_assignment:
                self._assign(name, value)
            else:
                self._variables.append((name, value))
        return value

    def _command(self, command: Command, dot: Any, final: Any) -> Any:
        first, *rest = command.operands
        if isinstance(first, FunctionName):
            return self._call(first, rest, dot, final, command)
        if rest or final is not _NOTHING:
            if isinstance(first, Field | Variable | Chain) and first.names:
                owner, name = self._operand(replace(first, names=first.names[:-1]), dot), first.names[-1]
                if method := method_of(owner, name):
                    return self._invoke(command, name, method, self._arguments(rest, dot, final))
            raise self._fail(first, f"can't give argument to non-function {first}")
        return self._operand(first, dot)

    def _call(
        self, function: FunctionName, operands: Sequence[Operand], dot: Any, final: Any, node: Command | FunctionName
    ) -> Any:
        if function.name in SHORT_CIRCUIT:
            return self._short_circuit(function, operands, dot, final)
        return self._invoke(node, function.name, self._functions[function.name], self._arguments(operands, dot, final))

    def _arguments(self, operands: Sequence[Operand], dot: Any, final: Any) -> list[Any]:
        arguments = [self._operand(operand, dot) for operand in operands]
        if final is not _NOTHING:
            arguments.append(final)
        return arguments

    def _invoke(self, node: Command | Operand, name: str, function: Function, arguments: Sequence[Any]) -> Any:
        try:
            return function(*arguments)
        except (CallError, ValueError, OverflowError) as error:
            raise self._fail(node, f"error calling {name}: {error}") from error
        except (TypeError, AttributeError) as error:
            kinds = ", ".join(map(type_name, arguments)) or "none"
            raise self._fail(node, f"wrong arguments for {name}: {kinds}") from error

    def _short_circuit(self, function: FunctionName, operands: Sequence[Operand], dot: Any, final: Any) -> Any:
        value: Any = _NOTHING
        for operand in operands:
            value = self._operand(operand, dot)
            if is_true(value) == (function.name == "or"):
                return value
        if final is not _NOTHING:
            return final
        if value is _NOTHING:
            raise self._fail(function, f"wrong number of args for {function.name}: want at least 1 got 0")
        return value

    def _operand(self, operand: Operand, dot: Any) -> Any:
        match operand:
            case Dot():
                return dot
            case Literal(value=value):
                return value
            case Field(names=names):
                return self._fields(operand, dot, names)
            case Variable(name=name, names=names):
                value = next(value for known, value in reversed(self._variables) if known == name)
                return self._fields(operand, value, names)
            case Chain(pipeline=pipeline, names=names):
                return self._fields(operand, self._pipeline(pipeline, dot), names)
            case FunctionName():
                return self._call(operand, (), dot, _NOTHING, operand)

    def _fields(self, node: Operand, value: Any, names: Sequence[str]) -> Any:
        """Evaluate a chain of field accesses. A missing map key gives the zero value."""
        for name in names:
            if isinstance(value, Mapping):
                value = value.get(name, "" if all(isinstance(item, str) for item in value.values()) else None)
            elif value is None:
                raise self._fail(node, f"nil data; no entry for key {quote(name)}")
            elif method := method_of(value, name):
                value = self._invoke(node, name, method, ())
            elif name[:1].isupper() and hasattr(value, name):
                value = getattr(value, name)
            else:
                raise self._fail(node, f"can't evaluate field {name} in type {type_name(value)}")
        return value

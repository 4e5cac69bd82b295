"""Decides whether a template's Rego reads only what ``gator`` is given: its libraries, parameters and known fields.

Anything else is undefined there, and an undefined rule finds no violation. So every use of ``data``, of ``input`` and
of a variable that holds ``input`` or its review must be seen to be harmless. Variables are told apart only by name.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

import orjson

from sextant._tools.plan.policies.expressions import WHO_WRITES
from sextant._tools.plan.policies.model import UndecidedError

type Path = tuple[str, ...]

_STRING = r'"(?:[^"\\\n]|\\.)*"|`[^`]*`'
_TOKEN = re.compile(rf"#[^\n]*|{_STRING}|\w+|:=|[=!<>]=|[^ \t\r]", re.ASCII)
_END_OF_EXPRESSION = re.compile(r'[)\]}]|\w+|".*', re.DOTALL)
_CALLS_SERVER = "it calls another server"
_READS_NAMESPACE = "it reads the Namespace object"
_UNAVAILABLE: dict[Path, str] = {
    ("data", "inventory"): "it reads Gatekeeper's inventory of the cluster",
    ("external_data",): _CALLS_SERVER,
    ("http", "send"): _CALLS_SERVER,
    ("net", "lookup_ip_addr"): _CALLS_SERVER,
    ("opa", "runtime"): "it reads Gatekeeper's environment",
    ("input", "review", "userInfo"): WHO_WRITES,
    ("input", "review", "options"): WHO_WRITES,
    ("input", "review", "namespaceObject"): _READS_NAMESPACE,
    ("input", "review", "_unstable"): _READS_NAMESPACE,
}
_REVIEW_FIELDS = (
    "object oldObject kind requestKind resource requestResource subResource requestSubResource name namespace "
    "operation dryRun"
)
_AVAILABLE = [
    ("data", "lib"),
    ("input", "parameters"),
    *(("input", "review", field) for field in _REVIEW_FIELDS.split()),
]
_WHOLE = (("input",), ("input", "review"))


class _Argument(NamedTuple):
    """A place in the calls or the heads of a function. Its name is split at the dots."""

    function: Path
    number: int


@lru_cache(maxsize=256)
def require_self_contained(*sources: str) -> None:
    """Raise UndecidedError unless these modules, a template and its libraries, read only what ``gator`` has."""
    modules = [_Module(source) for source in sources]
    holders: set[tuple[str, Path]] = {(path[0], path[:1]) for path in _UNAVAILABLE}
    unread = sorted(holders)
    while unread:
        name, value = unread.pop()
        found = {holder for module in modules for holder in module.holders_from(name, value, modules)}
        unread += sorted(found - holders)
        holders |= found


def _tokens(module: str) -> Iterator[str]:
    """Yield the tokens without comments, and with all strings in one spelling."""
    for word in _TOKEN.findall(module):
        if word in ("$", '"', "`"):
            raise UndecidedError("its Rego has a template string or an unclosed string")
        if word[0] in '"`':
            text = word[1:-1] if word[0] == "`" else orjson.loads(word)
            if "$ref" in text:
                raise UndecidedError("a JSON schema's $ref may call another server")
            yield f'"{text}"'
        elif word[0] != "#":
            yield word
    yield "\n"


class _Module:
    def __init__(self, source: str) -> None:
        self._tokens = ["\n", *_tokens(source)]
        self._arguments: dict[int, _Argument] = {}
        """The arguments and parameters of functions, by the position of their first token."""
        self._heads: set[int] = set()
        """The positions of the parameters."""
        self._nested: set[int] = set()
        """The positions inside any brackets."""
        self._scan()

    def holders_from(self, name: str, value: Path, modules: list[_Module]) -> Iterator[tuple[str, Path]]:
        """Check each use of a variable, and yield the variables to which it passes on ``input`` or the review."""
        for start, word in enumerate(self._tokens):
            if word != name or self._tokens[start - 1] == ".":
                continue
            fields, end = self._fields(start)
            path = value + fields
            for prefix, reason in _UNAVAILABLE.items():
                if path[: len(prefix)] == prefix:
                    raise UndecidedError(reason)
            if path[0] not in ("data", "input") or any(path[: len(known)] == known for known in _AVAILABLE):
                continue
            receivers = self._receivers(start, end, modules) if path in _WHOLE else []
            if not receivers:
                raise UndecidedError(f"its Rego may read a part of {'.'.join(path)} that gator is not given")
            yield from ((receiver, path) for receiver in receivers if receiver != "_")

    def _fields(self, start: int) -> tuple[Path, int]:
        """Return the constant fields that are selected from a variable, and the position after them."""
        fields: list[str] = []
        end = start + 1
        while True:
            match self._tokens[end : end + 3]:
                case [".", field, _]:
                    fields.append(field)
                    end += 2
                case ["[", key, "]"] if key[0] == '"':
                    fields.append(key[1:-1])
                    end += 3
                case [",", *_] if self._arguments.get(start) == (("object", "get"), 0):
                    return (*fields, *self._keys(end + 1)), end
                case _:
                    return tuple(fields), end

    def _keys(self, start: int) -> Iterator[str]:
        """Yield the leading constant keys of the second argument of ``object.get``, which may be a list."""
        is_list = self._tokens[start] == "["
        position = start + is_list
        while self._tokens[position][0] == '"' and self._tokens[position + 1] in (",", "]"):
            yield self._tokens[position][1:-1]
            if not is_list or self._tokens[position + 1] == "]":
                return
            position += 2

    def _receivers(self, start: int, end: int, modules: list[_Module]) -> list[str]:
        """Return the variables that get the value between two positions, or none if it may go anywhere else."""
        before = self._tokens[start - 1]
        after = self._tokens[end]
        if after == ":=" and end == start + 1:  # the variable's own declaration
            return [self._tokens[start]]
        if before == ":=" and after in ("\n", ";", "}") and start in self._nested:
            names = [self._tokens[start - 2]]
        elif after in (",", ")") and (argument := self._arguments.get(start)) and self._knows(argument.function):
            names = [name for module in modules for name in module.parameters(argument)]
        else:
            return []
        return names if all(name.isidentifier() for name in names) else []

    def parameters(self, argument: _Argument) -> Iterator[str]:
        """Yield the first token of the parameter in each function that may get this argument."""
        for position in self._heads:
            head = self._arguments[position]
            if (head.function[-1], head.number) == (argument.function[-1], argument.number):
                yield self._tokens[position]

    def _knows(self, function: Path) -> bool:
        """Whether a call is sure to go to a function of that name in Rego, and not to a built-in or renamed one."""
        own = {self._arguments[position].function[0] for position in self._heads}
        imported = {path[-1] for path in self._imports() if path}
        return function[0] in {"data", *own, *imported} and "as" not in self._tokens

    def _imports(self) -> Iterator[Path]:
        for position, word in enumerate(self._tokens):
            if word == "import":
                yield self._fields(position + 1)[0]

    def _scan(self) -> None:
        """Find the arguments. A call outside all brackets that continues no expression is a function's head."""
        calls: list[_Argument] = []
        is_head = False
        for position, word in enumerate(self._tokens):
            if word in ("(", "[", "{"):
                function = self._name_before(position) if word == "(" else ()
                if not calls:
                    is_head = self._begins_rule(position + 1 - 2 * len(function))
                calls.append(_Argument(function, -1))
            elif word in (")", "]", "}"):
                calls.pop()
            if not calls:
                continue
            self._nested.add(position)
            function, number = calls[-1]
            if function and word in ("(", ","):
                first = position + (2 if self._tokens[position + 1] == "\n" else 1)
                self._arguments[first] = calls[-1] = _Argument(function, number + 1)
                if is_head and len(calls) == 1:
                    self._heads.add(first)

    def _name_before(self, end: int) -> Path:
        if not self._tokens[end - 1].isidentifier():
            return ()
        start = end - 1
        while self._tokens[start - 1] == ".":
            start -= 2
        return tuple(self._tokens[start:end:2])

    def _begins_rule(self, start: int) -> bool:
        previous = next((word for word in reversed(self._tokens[:start]) if word != "\n"), "")
        return bool(_END_OF_EXPRESSION.fullmatch(previous)) and previous not in ("if", "not", "in", "contains")

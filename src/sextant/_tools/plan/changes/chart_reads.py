"""Which values a chart's templates refer to, found without rendering them.

The scan follows ``with`` blocks and variables that stand for a value. A value that goes into a function, such as
``include`` or ``merge``, is out of sight: any key below it may be read.
"""

import re
from dataclasses import dataclass, field

type KeyPath = tuple[str, ...]

_OPERAND = re.compile(r"(?<![\w)\"])(?:\$\w*+(?:\.\w++)*+|(?:\.\w++)++|\.)")
_PARENTHESIZED = re.compile(r"\(\s*+([$.][\w.]*+)\s*+\)")
_BINDING = re.compile(r"(with\s++)?(?:(\$\w++)\s*+:=\s*+)?([$.][\w.]*+)")
_KEYWORD = re.compile(r"(else\b\s*)?((?:if|with|range|define|block|end)\b)?")
_OUTPUT = re.compile(r"\b(?:range|(?:to|mustTo)\w{0,6}(?:Yaml|Json|Toml)|tplvalues)")
_LOOKUP = re.compile(r"\b(?:include|index|get|dig|hasKey|pluck)\b")
_PRINTS_DOT = re.compile(r"to(?:Yaml|Json) \.(?:\s*+\|\s*+n?indent \d++)?")
_CONTEXT = ("$",)
"""Stands for the dot with which a template starts. It contains all values."""
_MAX_DEPTH = 8


@dataclass(slots=True)
class Reads:
    """The references of some templates."""

    named: set[KeyPath] = field(default_factory=set)
    """The values that are spelt out, and their ancestors."""
    printed: set[KeyPath] = field(default_factory=set)
    """The values that are serialized or iterated, with all that is below them."""
    passed: set[KeyPath] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    """Every word of every action."""

    def name(self, path: KeyPath) -> None:
        self.named.update(lineage(path))

    def scan(self, template: str) -> None:
        dots: list[KeyPath | None] = [_CONTEXT]
        variables: dict[str, KeyPath | None] = {}
        for piece in template.split("{{")[1:]:
            action = piece.partition("}}")[0].strip("- \t\r\n")
            if not action.startswith("/*"):
                self._scan_action(action, dots, variables)

    def _scan_action(self, action: str, dots: list[KeyPath | None], variables: dict[str, KeyPath | None]) -> None:
        """Record the values that one action of a template reads, and follow the blocks that it opens or ends.

        ``dots`` has the value of the dot in each open block, None where it is not a known value.
        """
        self.words.update(re.findall(r"[\w-]+", action))
        for _ in range(min(action.count(")."), _MAX_DEPTH)):
            action = _PARENTHESIZED.sub(r"\1", action)
        alternative, keyword = match.groups("") if (match := _KEYWORD.match(action)) else ("", "")
        if (alternative or keyword == "end") and len(dots) > 1:
            dots.pop()
        operands = (_resolve(operand, dots[-1], variables) for operand in _OPERAND.findall(action))
        paths = [path for path in operands if path is not None]
        for path in paths:
            self.name(path)
        bound = None
        if (binding := _BINDING.fullmatch(action.removeprefix(alternative))) and (binding[1] or binding[2]):
            bound = _resolve(binding[3], dots[-1], variables)
            variables[binding[2] or "."] = bound
        elif dots[-1] == _CONTEXT and _PRINTS_DOT.fullmatch(action):
            self.printed.add(())
        elif _OUTPUT.search(action):
            self.printed.update(filter(None, paths))  # all values are serialized only for a checksum or a copy
            self.passed.update(paths)
        elif keyword != "if" or _LOOKUP.search(action) or ")." in action:
            self.passed.update(paths)
        if keyword in ("with", "range", "define", "block"):
            dots.append(bound)
        elif keyword == "if" or alternative:
            dots.append(dots[-1])


def lineage(path: KeyPath) -> list[KeyPath]:
    """Return the root, the other ancestors of a path, and the path."""
    return [path[:length] for length in range(len(path) + 1)]


def _resolve(operand: str, dot: KeyPath | None, variables: dict[str, KeyPath | None]) -> KeyPath | None:
    variable, *keys = operand.rstrip(".").split(".")
    keys = [key for key in keys[: 4 * _MAX_DEPTH] if key != "AsMap"]
    if "Values" in keys:
        return tuple(keys[keys.index("Values") + 1 :])
    base = variables.get(variable) if variable else dot
    return None if base is None or base == _CONTEXT else (*base, *keys)[: 4 * _MAX_DEPTH]

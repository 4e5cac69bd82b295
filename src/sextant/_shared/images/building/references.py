"""Finds the references to variables in a Dockerfile's instructions."""

import re
from collections.abc import Callable

_NESTED = r"(?:[^{}]|\{(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*\})*"
"""The word after a modifier, with up to three levels of references in it."""
VARIABLE = re.compile(
    rf"\$(?:(?P<bare>\w+)|\{{(?P<name>\w+)(?:(?P<modifier>:?[-+?]|##?|%%?|//?)(?P<word>{_NESTED}))?\}})"
)
_TOKEN = re.compile(rf"""\\.|["']|{VARIABLE.pattern}""")


def rewrite_references(text: str, rewrite: Callable[[re.Match[str]], str]) -> str:
    """Replace each reference to a variable that is neither escaped nor in single quotes."""
    quote = ""

    def replace(match: re.Match[str]) -> str:
        nonlocal quote
        if match[0] in ("'", '"') and quote in ("", match[0]):
            quote = "" if quote else match[0]
        return rewrite(match) if match[0].startswith("$") and quote != "'" else match[0]

    return _TOKEN.sub(replace, text)

"""The file patterns of Argo CD, matched in linear time."""

import re
from functools import lru_cache
from typing import Literal

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._tools.plan.gitops.model import RenderError

type Dialect = Literal["path", "doublestar", "pathspec", "glob"]

_MAX_LENGTH = 4096
_PIECE = re.compile(r"\\.|\[[^\]]+\]|\*\*/|\*+|.", re.DOTALL)
_WITHIN_NAME = {"*": "[^/]*", "**": "[^/]*", "**/": "[^/]*/", "?": "[^/]"}
_ACROSS_NAMES = {"*": ".*", "**": ".*", "**/": ".*/", "?": "."}
_BRACES = {"{": "(?:", ",": "|", "}": ")"}
_DIALECTS = {
    "path": _WITHIN_NAME,  # Go's path.Match, for a generator's directories
    "doublestar": {**_WITHIN_NAME, **_BRACES, "**/": "(?:.*/)?", "**": ".*"},  # for value files
    "pathspec": _ACROSS_NAMES,  # git ls-files, for a generator's files
    "glob": {**_ACROSS_NAMES, **_BRACES},  # for all else
}


def matches(pattern: str, name: str, dialect: Dialect = "glob") -> bool:
    return _compiled(pattern, dialect).fullmatch(name)


@lru_cache(maxsize=256)
def _compiled(pattern: str, dialect: Dialect) -> Regex:
    if len(pattern) > _MAX_LENGTH:
        raise RenderError(f"a pattern has more than {_MAX_LENGTH} characters")
    special = _DIALECTS[dialect]
    parts = []
    open_braces = 0
    for piece in _PIECE.findall(re.sub(r"\*{3,}", "**", pattern)):
        if piece in special and (open_braces or piece not in ",}"):
            parts.append(special[piece])
            open_braces += {"{": 1, "}": -1}.get(piece, 0)
        elif piece.startswith("[") and piece.endswith("]"):
            parts.append(piece if dialect == "path" else piece.replace("[!", "[^", 1))
        else:
            parts.append(f"\\x{{{ord(piece[-1]):x}}}")
    try:
        return Regex("".join(parts))
    except PatternError as error:
        raise RenderError(f"{pattern!r:.100} is not a valid pattern") from error

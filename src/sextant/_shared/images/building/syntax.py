"""The lexical rules of a Dockerfile: its size, its escape character, words, here-documents and JSON arrays."""

import itertools
import json
import re
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.formats.encodings import decode_text
from sextant._shared.images.errors import InvalidArgumentError

MAX_BYTES = 16 << 20
"""The size of the largest Dockerfile, as in BuildKit."""
_DIRECTIVE = re.compile(r"#\s*(syntax|escape|check)\s*=\s*(\S.*?)\s*", re.IGNORECASE)
_STANDARD_FRONT_END = re.compile(r"#\s*(?i:syntax)\s*=\s*(docker\.io/)?docker/dockerfile([:@]\S+)?")
WORD = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|\S)+""")
HEREDOC = re.compile(r"""\d*<<(-?)(["']?)([^<\s"']+)\2""")
_SPACED_HEREDOC_OR_WORD = re.compile(rf"(\d*<<)[ \t]+(?!-)({WORD.pattern})|{WORD.pattern}")


def read_text(file: Path) -> str:
    """Return a Dockerfile's text. As in Docker, bytes that are not UTF-8 are kept."""
    check_size(file.stat().st_size, file)
    return decode_text(file.read_bytes(), file, "surrogateescape")


def check_size(size: int, file: Path) -> None:
    if size > MAX_BYTES:
        raise InvalidArgumentError(f"{file.name} is larger than {MAX_BYTES >> 20} MiB, the limit for a Dockerfile")


def escape_character(lines: list[str]) -> str:
    for line in lines:
        if not (directive := _DIRECTIVE.fullmatch(line.strip())):
            break
        if directive[1].lower() == "escape" and directive[2] == "`":
            return "`"
    return "\\"


def without_standard_front_end(lines: list[str]) -> list[str]:
    """Blank a ``# syntax=`` that names Docker's front end, so that BuildKit uses its own, and needs no registry."""
    directives = list(itertools.takewhile(lambda line: _DIRECTIVE.fullmatch(line.strip()), lines))
    kept = [line for line in directives if not _STANDARD_FRONT_END.fullmatch(line.strip())]
    return [*kept, *[""] * (len(directives) - len(kept)), *lines[len(directives) :]]


def with_joined_markers(arguments: str, following: list[str]) -> str:
    """Write ``<< EOF`` as ``<<EOF`` if one of the ``following`` lines ends it. A shift, ``$(( 1 << 2 ))``, stays."""

    def join(match: re.Match[str]) -> str:
        marker = HEREDOC.fullmatch(match[1] + match[2]) if match[1] else None
        return marker[0] if marker and marker[3] in following else match[0]

    return _SPACED_HEREDOC_OR_WORD.sub(join, arguments)


def read_heredoc(marker: re.Match[str], numbered: Iterator[tuple[int, str | None]], place: str) -> tuple[str, str]:
    body = ""
    for _, line in numbered:
        if line is not None:
            if (text := line.lstrip("\t") if marker[1] else line) == marker[3]:
                return body, text
            body += f"{text}\n"
    raise InvalidArgumentError(f"{place}: the here-document {marker[3]} does not end")


def json_form(arguments: str) -> list[str]:
    """Parse an instruction's exec form, ``["a", "b"]``; return an empty list for the shell form."""
    try:
        words = json.loads(arguments) if arguments.startswith("[") else []
    except ValueError, RecursionError:
        return []
    return words if all(isinstance(word, str) for word in words) else []

"""Variables in Compose files: interpolation and the format of ``.env`` files, as in the Compose Specification."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from sextant._shared.foundation.formats.encodings import EncodingError, decode_text
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary

_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_REFERENCE = re.compile(rf"\$(?:\$|({_NAME})|\{{)")
_BRACED = re.compile(rf"({_NAME})(?:(:?)([-+?])(.*))?", re.DOTALL)
_BRACE = re.compile(r"[{}]")
_ASSIGNMENT = re.compile(
    r"""(?:export[ \t]+)?(?P<name>[\w.\[\]-]+)[ \t]*(?:[=:][ \t]*"""
    r"""(?:"(?P<double>(?:\\.|[^"\\])*)"|'(?P<single>(?:\\.|[^'\\])*)'|(?!["' \t])(?P<plain>[^\n]*)))?"""
    r"""[ \t]*(?:#[^\n]*)?(?:\n|\Z)""",
    re.DOTALL,
)
_SKIPPED = re.compile(r"(?:\s|#[^\n]*)*")
_ESCAPES = dict(zip('abfnrtv\\"', '\a\b\f\n\r\t\v\\"', strict=True)) | {"$": "$$"}
_MAX_NESTING = 20
_MAX_LENGTH = 1 << 20


def interpolate(text: str, variables: Mapping[str, str], unset: set[str]) -> str:
    """Replace ``$NAME`` and ``${NAME}``, with the operators ``-``, ``+`` and ``?``; ``$$`` is a dollar sign.

    A variable without a value or default counts as empty, and its name is added to ``unset``.
    """
    pieces = []
    position = 0
    length = 0
    while match := _REFERENCE.search(text, position):
        pieces.append(text[position : match.start()])
        position = match.end()
        if match[0] == "$$":
            pieces.append("$")
        elif match[1]:
            pieces.append(_evaluate(match[1], variables, unset))
        else:
            end = _closing_brace(text, position)
            pieces.append(_evaluate(text[position:end], variables, unset))
            position = end + 1
        if (length := length + len(pieces[-1])) > _MAX_LENGTH:
            raise DevError(f"the value would be longer than {_MAX_LENGTH:,} characters")
    return "".join(pieces) + text[position:]


def references_in(text: str) -> Iterator[tuple[str, str, str]]:
    """Yield the name, operator and word of each variable in a text, also of those in another's default."""
    for reference in _REFERENCE.finditer(text):
        start = reference.end()
        if reference[1]:
            yield reference[1], "", ""
        elif reference[0] == "${" and (match := _BRACED.fullmatch(text, start, _closing_brace(text, start))):
            yield match[1], match[3] or "", match[4] or ""


def _closing_brace(text: str, start: int) -> int:
    depth = 1
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if depth > _MAX_NESTING:
            raise DevError(f"variables are nested more than {_MAX_NESTING} deep")
        if not depth:
            return brace.start()
    if (last := text.rfind("}", start)) >= 0:  # a default with a lone opening brace
        return last
    raise DevError("a '${' has no closing brace; write '$$' for a dollar sign")


def _evaluate(expression: str, variables: Mapping[str, str], unset: set[str]) -> str:
    if not (match := _BRACED.fullmatch(expression)):
        raise DevError(f"${{{expression[:40]}}} is not a variable; write '$$' for a dollar sign")
    name, colon, operator, word = match.groups()
    is_set = bool(variables.get(name)) if colon else name in variables
    if operator == "+":
        return interpolate(word, variables, unset) if is_set else ""
    if is_set:
        return variables[name]
    if operator == "?":
        raise DevError(f"the variable {name} is required: {interpolate(word, variables, unset)}".rstrip(": "))
    if not operator:
        unset.add(name)
    return interpolate(word or "", variables, unset)


def read_env_file(
    file: Path,
    variables: Mapping[str, str],
    unset: set[str],
    boundary: Boundary = UNBOUNDED,
    earlier: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Return the variables of a ``.env`` file.

    A name in a value is looked up in ``variables``, then in the lines above it, then in those of ``earlier`` files.
    """
    text = _read(file, boundary)
    values: dict[str, str] = {}
    known = {**(earlier or {}), **variables}
    position = 0
    length = 0
    while (skipped := _SKIPPED.match(text, position)) and (position := skipped.end()) < len(text):
        try:
            if not (match := _ASSIGNMENT.match(text, position)):
                raise DevError("expected NAME=VALUE")  # noqa: TRY301 - the handler adds the line
            if (value := _assigned_value(match, known, unset)) is not None:
                values[match["name"]], known[match["name"]] = value, variables.get(match["name"], value)
                length += len(value)
            if length > _MAX_LENGTH:
                raise DevError(f"the values would be longer than {_MAX_LENGTH:,} characters")  # noqa: TRY301 - as above
        except DevError as error:
            line = text.count("\n", 0, position) + 1
            raise DevError(f"{file}:{line}: {error}") from error
        _require_utf8(file, match["name"], match["single"] or match["double"] or _without_comment(match["plain"] or ""))
        position = match.end()
    return values


def _without_comment(plain: str) -> str:
    return plain.partition(" #")[0].strip()


def _assigned_value(match: re.Match[str], variables: Mapping[str, str], unset: set[str]) -> str | None:
    if match["single"] is not None:
        return match["single"].replace("\\'", "'")
    if match["double"] is not None:
        unescaped = re.sub(r"\\(.)", lambda escape: _ESCAPES.get(escape[1], escape[0]), match["double"])
        return interpolate(unescaped, variables, unset)
    if match["plain"] is not None:
        return interpolate(_without_comment(match["plain"]), variables, unset)
    return variables.get(match["name"])


def _read(file: Path, boundary: Boundary) -> str:
    """Return the text of an environment file. Comments may have any bytes, so ``_require_utf8`` checks the rest."""
    return decode_text(boundary.read(file), file, "surrogateescape").replace("\r\n", "\n")


def _require_utf8(file: Path, name: str, value: str) -> None:
    """Refuse a variable that has bytes which ``_read`` could not decode."""
    try:
        f"{name}={value}".encode()
    except UnicodeEncodeError:
        raise EncodingError(file, f"the variable {name!a} has other bytes") from None


def read_raw_env_file(file: Path, variables: Mapping[str, str], boundary: Boundary = UNBOUNDED) -> dict[str, str]:
    """Return the variables of an ``env_file`` with ``format: raw``, in which quotes and ``$`` mean nothing."""
    values = {}
    for line in map(str.lstrip, _read(file, boundary).split("\n")):
        if not line or line.startswith("#"):
            continue
        name, equals, value = line.partition("=")
        _require_utf8(file, name, value)
        if equals or name in variables:
            values[name] = value if equals else variables[name]
    return values

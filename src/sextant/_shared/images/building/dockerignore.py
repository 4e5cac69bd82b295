"""``.dockerignore``: the files of a build context that stay out of an image, by Docker's pattern rules.

Unlike ``.gitignore``, every pattern is anchored at the context's root, and ``!`` can bring back a file below an
excluded directory. The last matching line decides.
"""

import os
import posixpath
import re
from collections.abc import Iterable
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.encodings import read_text
from sextant._shared.images.errors import InvalidArgumentError

FILE_NAME = ".dockerignore"
_MEMBER = r"(?:\\.|[^\\\]-])"
_TOKEN = re.compile(rf"\*\*/?|\\.|\[(?:\^|(?!\^))(?:{_MEMBER}(?:-{_MEMBER})?)+\]|.")
_WILDCARDS = {"*": "[^/]*", "?": "[^/]", "**": "(?:.*/)?", "**/": "(?:.*/)?"}


class DockerIgnore:
    """The ``.dockerignore`` rules of one build context. Paths outside the context are never excluded."""

    def __init__(self, context: Path, lines: Iterable[str] = ()) -> None:
        self._context = Path(os.path.abspath(context))  # noqa: PTH100 - a symbolic link is matched by its own name
        self._rules: list[tuple[str, re.Pattern[str], bool]] = []
        for number, line in enumerate(lines, 1):
            if line.startswith("#") or not (text := line.strip()):
                continue
            pattern = text.removeprefix("!").strip()
            try:
                pattern = (posixpath.normpath(pattern).lstrip("/") or "/") if pattern else ""
                self._rules.append((pattern, _compile(pattern), text.startswith("!")))
            except re.error as error:
                raise InvalidArgumentError(
                    f"{context / FILE_NAME}:{number}: bad pattern {text!r}: {error.msg}"
                ) from error

    def __eq__(self, other: object) -> bool:
        return isinstance(other, DockerIgnore) and (self._context, self._rules) == (other._context, other._rules)

    def __hash__(self) -> int:
        return hash(self._context)

    @classmethod
    def load(cls, context: Path, file: Path | None = None) -> DockerIgnore:
        """Read ``file``, by default the build context's ``.dockerignore``. If there is none, nothing is excluded."""
        file = file or context / FILE_NAME
        return cls(context, read_lines(file) if _is_there(file) else ())

    @property
    def has_rules(self) -> bool:
        return bool(self._rules)

    def excludes(self, path: Path) -> bool:
        """Whether the last pattern that matches the path, or one of its parents, excludes it."""
        name = self._name(path) if self._rules else ""
        matching = (is_exception for _, regex, is_exception in reversed(self._rules) if regex.fullmatch(name))
        return bool(name) and not next(matching, True)

    def may_include_below(self, directory: Path) -> bool:
        """Whether a ``!`` pattern could re-include a path below an excluded directory. If not, it need not be read."""
        name = f"{self._name(directory)}/"
        prefixes = (re.split(r"[*?\[\\]", pattern)[0] for pattern, _, is_exception in self._rules if is_exception)
        return any(prefix.startswith(name) or name.startswith(prefix) for prefix in prefixes)

    def _name(self, path: Path) -> str:
        """Return the path relative to the build context, or "" for the context itself and for paths outside it."""
        absolute, prefix = os.path.abspath(path), f"{str(self._context).rstrip('/')}/"  # noqa: PTH100 - as above
        return absolute.removeprefix(prefix) if absolute.startswith(prefix) else ""


def read_lines(file: Path) -> list[str]:
    """Return the lines of an ignore file. Bytes that are not UTF-8 match the same bytes in file names."""
    return read_text(file, "surrogateescape").split("\n")


def _is_there(file: Path) -> bool:
    """Whether an ignore file exists. One that is a broken link is an error, or its secrets would enter the image."""
    if presence.exists(file):
        return True
    if file.is_symlink():
        raise InvalidArgumentError(f"{file} is a link to {file.readlink()}, which does not exist")
    return False


def find_ignore_file(context: Path, dockerfile: Path) -> Path | None:
    """Return the ignore file that applies to a Dockerfile build: the Dockerfile's own, else the context's."""
    files = (Path(f"{dockerfile.absolute()}{FILE_NAME}"), context / FILE_NAME, context / ".containerignore")
    return next((file for file in files if _is_there(file)), None)


def rules_without(output: Path, context: Path, dockerfile: Path) -> list[str] | None:
    """Return a build's ignore rules with one for its own ``output``; None if that is outside the context."""
    if not output.resolve().is_relative_to(context.resolve()):
        return None
    file = find_ignore_file(context, dockerfile)
    name = re.sub(r"[\\*?\[]|^[!#]", r"\\\g<0>", str(output.resolve().relative_to(context.resolve())))
    return [*(read_lines(file) if file else ()), name]


def _compile(pattern: str) -> re.Pattern[str]:
    """Translate Go's ``filepath.Match`` syntax, with ``**``, to an expression for a path and all that is below it."""
    tokens = _TOKEN.findall(pattern)
    if not tokens:
        raise re.error("an exception needs a pattern")
    parts = [_translate(token) for token in tokens]
    if tokens[-1] == "**":
        parts[-1] = ".*"
    elif tokens[0] == "**" and not any(token[0] in "*?[]\\" for token in tokens[1:]):
        parts[0] = ".*"  # Docker takes "**.log" for a suffix
    return re.compile(f"{''.join(parts)}(?:/.*)?", re.DOTALL)


def _translate(token: str) -> str:
    if token in ("[", "\\"):
        raise re.error("syntax error in pattern")
    if token.startswith("["):
        negation = "^" if token.startswith("[^") else ""
        members = re.findall(r"\\.|.", token[1 + len(negation) : -1])
        return f"[{negation}{''.join('-' if member == '-' else re.escape(member[-1]) for member in members)}]"
    return _WILDCARDS.get(token) or re.escape(token[-1])

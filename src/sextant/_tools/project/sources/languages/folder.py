"""Reading a source folder that is not trusted: its files, and the tool versions that it asks for."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.python_metadata import text_to_search

_MAX_FILE_BYTES = 8 << 20
_MAX_FOLDERS = 3000
_NOT_SOURCES = re.compile(r"[._].*|node_modules|vendor|target|dist|coverage|testdata|tests?|e2e|examples?|docs?")


class Folder:
    """A project's folder. Symbolic links that lead out of it count as missing files, as they do in a build."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._real = Path(os.path.realpath(path))

    def has(self, name: str) -> bool:
        file = self.path / name
        return os.path.isfile(file) and Path(os.path.realpath(file)).is_relative_to(self._real)  # noqa: PTH113 - never raises

    def first(self, *names: str) -> str:
        """Return the first of these files that exists, or ""."""
        return next(filter(self.has, names), "")

    def text(self, name: str) -> str:
        """Return a file's text with Unix line ends; "" if it is missing, unreadable or too large to be a source."""
        file = self.path / name
        is_readable = self.has(name) and os.access(file, os.R_OK) and file.stat().st_size <= _MAX_FILE_BYTES
        return text_to_search(file, Boundary(self._real)).replace("\r\n", "\n") if is_readable else ""

    def files(self, *suffixes: str, below: str = ".", skipped: re.Pattern[str] = _NOT_SOURCES) -> Iterator[str]:
        """Yield the names of the files with one of ``suffixes``, shallow ones first, outside ``skipped`` folders."""
        pending = [os.path.normpath(below)]
        for parent in pending:
            try:
                with os.scandir(self.path / parent) as scan:
                    entries = sorted(scan, key=lambda entry: entry.name)
            except FileNotFoundError, NotADirectoryError, PermissionError:
                continue
            for entry in entries:
                name = entry.name if parent == "." else f"{parent}/{entry.name}"
                if not entry.is_dir(follow_symlinks=False):
                    if entry.name.endswith(suffixes):
                        yield name
                elif not skipped.fullmatch(entry.name) and len(pending) < _MAX_FOLDERS:
                    pending.append(name)

    def tool_version(self, *tools: str) -> str:
        """Return the version that asdf's ``.tool-versions`` or ``mise.toml`` gives one of ``tools``, or ""."""
        text = "\n".join(map(self.text, (".tool-versions", "mise.toml", ".mise.toml")))
        return first_group(rf"""^(?:{"|".join(tools)})[ \t=]+["']?([^\s"']+)""", text)


def first_group(pattern: str, text: str) -> str:
    """Return the first group of a multi-line pattern's first match, or ""."""
    return match[1] if (match := re.search(pattern, text, re.MULTILINE)) else ""

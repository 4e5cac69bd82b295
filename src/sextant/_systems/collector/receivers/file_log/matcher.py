"""Selects the log files to read, by path globs, age and ordering."""

import glob
import os
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC
from typing import Any, Final

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config
from sextant._systems.collector.receivers.stanza.times import by_layout, zone

_BRACES: Final = re.compile(r"\{([^{}]*)\}")
_MAX_EXPANSIONS: Final = 1000


class Sort(Config, frozen=True):
    """A sort rule: by a regular expression group, or by modification time."""

    sort_type: str = ""
    regex_key: str = ""
    ascending: bool = False
    layout: str = ""
    location: str = ""


class Ordering(Config, frozen=True):
    """``ordering_criteria``: sorts the matched files and reads the first ``top_n`` of each group. 0 reads all."""

    regex: str = ""
    top_n: int | None = None
    sort_by: list[Sort] = msgspec.field(default_factory=list)
    group_by: str = ""


@dataclass(frozen=True, slots=True)
class Criteria:
    """The criteria for selecting files: include and exclude patterns, age and ordering."""

    include: list[str]
    exclude: list[str]
    older_than: float
    ordering: Ordering

    def check(self) -> None:
        """Validate the criteria.

        Raises:
            ValueError: a pattern is invalid, or a required key is missing.

        """
        if not self.include:
            raise ValueError("'include' must be specified")
        FileMatcher(self)


class FileMatcher:
    """Finds the log files that match the configured criteria."""

    def __init__(self, criteria: Criteria) -> None:
        self._include = [pattern for text in criteria.include for pattern in expanded(text)]
        self._excluded = [path_pattern(pattern) for text in criteria.exclude for pattern in expanded(text)]
        self._older_than = criteria.older_than
        ordering = criteria.ordering
        try:
            self._groups = Regex(ordering.group_by) if ordering.group_by else None
            self._regex = Regex(ordering.regex) if ordering.regex else None
        except PatternError as error:
            raise ValueError(f"compile regex: {error}") from error
        if ordering.top_n is not None and ordering.top_n < 0:
            raise ValueError("'top_n' must not be negative")
        self._keys = [self._sort_key(sort) for sort in ordering.sort_by]
        self._limit = (1 if ordering.top_n is None else ordering.top_n) if self._keys else ordering.top_n or 0

    def find(self, now: float) -> list[str]:
        """Return the paths of the matching files, in the configured order."""
        paths: dict[str, None] = {}
        for pattern in self._include:
            for path in sorted(glob.iglob(pattern, recursive=True, include_hidden=True)):  # noqa: PTH207 - texts, and many
                if not any(excluded.fullmatch(path) for excluded in self._excluded):
                    paths[path] = None
        found = [path for path in paths if self._is_young(path, now)]
        if not self._keys and not self._limit:
            return found
        groups: dict[Any, list[str]] = {}
        for path in found:
            groups.setdefault(self._group(path), []).append(path)
        return [path for group in groups.values() for path in self._ordered(group)]

    def _is_young(self, path: str, now: float) -> bool:
        if not os.path.isfile(path):  # noqa: PTH113 - texts, and many
            return False
        return not self._older_than or now - os.stat(path).st_mtime <= self._older_than  # noqa: PTH116 - the same

    def _group(self, path: str) -> Any:
        found = None if self._groups is None else self._groups.named_groups(os.path.basename(path))  # noqa: PTH119
        return None if found is None else tuple(found.values())

    def _ordered(self, paths: list[str]) -> Iterable[str]:
        for key, ascending in reversed(self._keys):
            keyed = [(found, path) for path in paths if (found := key(path)) is not None]
            paths = [path for _, path in sorted(keyed, key=lambda pair: pair[0], reverse=not ascending)]
        return paths[: self._limit] if self._limit else paths

    def _sort_key(self, sort: Sort) -> tuple[Callable[[str], Any], bool]:
        if sort.sort_type == "mtime":
            return lambda path: os.stat(path).st_mtime, sort.ascending  # noqa: PTH116 - texts, and many
        if sort.sort_type not in {"numeric", "alphabetical", "timestamp"}:
            raise ValueError("'sort_type' must be specified")
        if self._regex is None:
            raise ValueError("'regex' must be specified when 'sort_by' is specified")
        if sort.regex_key not in self._regex.group_names:
            raise ValueError(f"{sort.sort_type} sort: 'regex_key' must name a group of 'regex'")
        regex, read = self._regex, _reader(sort)

        def key(path: str) -> Any:
            found = regex.named_groups(os.path.basename(path))  # noqa: PTH119 - texts, and many
            try:
                return None if found is None or not found[sort.regex_key] else read(found[sort.regex_key] or "")
            except ValueError:
                return None  # such a file is none of the series

        return key, sort.ascending


def _reader(sort: Sort) -> Callable[[str], Any]:
    if sort.sort_type == "numeric":
        return int
    if sort.sort_type == "alphabetical":
        return str
    if not sort.layout:
        raise ValueError("timestamp sort: 'layout' must be specified")
    read = by_layout(sort.layout, zone(sort.location, UTC), {})
    return lambda text: read(text, 0)


def expanded(pattern: str) -> Iterator[str]:
    """Expand braces in a glob, so that ``a.{b,c}`` yields ``a.b`` and ``a.c``.

    Raises:
        ValueError: there are too many expansions.

    """
    waiting = [pattern]
    done: set[str] = set()
    while waiting:
        one = waiting.pop()
        found = _BRACES.search(one)
        if len(waiting) + len(done) > _MAX_EXPANSIONS:
            raise ValueError(f"glob '{pattern}' stands for more than {_MAX_EXPANSIONS} patterns")
        if found is None and one not in done:
            done.add(one)
            yield one
        elif found is not None:
            waiting += [one[: found.start()] + part + one[found.end() :] for part in found[1].split(",")]


def path_pattern(text: str) -> Regex:
    """Compile a path glob with ``*``, ``**``, ``?`` and ``[...]``."""
    parts: list[str] = []
    index = 0
    while index < len(text):
        if text.startswith("**/", index):
            parts.append("(?:.*/)?")
            index += 2
        elif text.startswith("**", index):
            parts.append(".*")
            index += 1
        elif text[index] in "*?":
            parts.append("[^/]*" if text[index] == "*" else "[^/]")
        elif text[index] == "[" and "]" in text[index + 2 :]:
            end = text.index("]", index + 2)
            parts.append(f"[{text[index + 1 : end].replace('!', '^', 1)}]")
            index = end
        else:
            parts.append(text[index] if text[index].isalnum() or text[index] in "_/" else f"\\{text[index]}")
        index += 1
    try:
        return Regex("".join(parts))
    except PatternError as error:
        raise ValueError(f"parse glob '{text}': {error}") from error

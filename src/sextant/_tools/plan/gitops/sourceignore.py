"""The files that a source of Flux leaves out: by default, by ``.sourceignore`` and by ``spec.ignore``.

The patterns are Git's, but as in go-git a later ``!`` brings back a file below an excluded folder. Any pattern of the
user's, wherever in the tree, turns the defaults off, except those for Git's own files.
"""

import os
from collections.abc import Sequence
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._tools.plan.gitops import files

_GIT_FILES = (".gitignore", ".gitmodules", ".gitattributes")
_DEFAULTS = (
    "*.jpg", "*.jpeg", "*.gif", "*.png", "*.wmv", "*.flv", "*.tar.gz", "*.zip",
    ".github/", ".circleci/", ".travis.yml", ".gitlab-ci.yml", "appveyor.yml", ".drone.yml", "cloudbuild.yaml",
    "codeship-services.yml", "codeship-steps.yml", ".goreleaser.yml", ".sops.yaml", ".flux.yaml",
)  # fmt: skip


class SourceIgnore:
    """The rules of one tree. The last one that matches decides."""

    def __init__(self, tree: Path, patterns: str = "") -> None:
        self.tree = tree
        self._last = patterns.splitlines()
        self._by_folder: dict[tuple[str, ...], list[str]] = {}

    def excludes(self, file: Path) -> bool:
        parts = file.relative_to(self.tree).parts
        rules = [(line, parts) for line in (*_GIT_FILES, *(() if self._has_patterns else _DEFAULTS))]
        rules += [(line, parts[depth:]) for depth in range(len(parts)) for line in self._lines(parts[:depth])]
        rules += [(line, parts) for line in self._last]
        deciding = (line for line, below in reversed(rules) if _matches(line.removeprefix("!").rstrip(), below))
        return not next(deciding, "!").startswith("!")

    @cached_property
    def _has_patterns(self) -> bool:
        lines = list(self._last)
        for folder, subfolders, names in os.walk(self.tree):
            subfolders[:] = [name for name in subfolders if name != ".git"]
            if ".sourceignore" in names:
                lines += self._lines(Path(folder).relative_to(self.tree).parts)
        return any(line.strip() and not line.startswith("#") for line in lines)

    def _lines(self, folder: tuple[str, ...]) -> list[str]:
        if folder not in self._by_folder:
            path = self.tree.joinpath(*folder, ".sourceignore")
            data = files.read(self.tree, path) if presence.is_file(path) else b""
            self._by_folder[folder] = data.decode(errors="replace").splitlines()
        return self._by_folder[folder]


def _matches(pattern: str, parts: Sequence[str]) -> bool:
    """Whether a pattern matches a file or one of its folders."""
    if not pattern or pattern.startswith("#"):
        return False
    if pattern.endswith("/"):
        pattern = pattern[:-1]
        parts = parts[:-1]
    if "/" not in pattern:
        return any(fnmatchcase(part, pattern) for part in parts)
    reached = {0}
    for segment in pattern.lstrip("/").split("/"):
        if segment == "**" and reached:
            reached = set(range(min(reached), len(parts)))
        else:
            reached = {depth + 1 for depth in reached if depth < len(parts) and fnmatchcase(parts[depth], segment)}
    return bool(reached)

"""Tells what containers write into their bind mounts from the user's edits, so that no rollout causes the next one."""

import contextlib
import hashlib
from collections.abc import Collection, Iterable
from pathlib import Path

from sextant._shared.images.building.run_inputs import is_dependency_file
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.sources.project import Source
from sextant._tools.project.sources.watching import Snapshot, changed_files
from sextant._tools.project.sync.planning import MAX_BYTES


class OwnWrites:
    """Observes the bind-mounted files of a project before and after each rollout.

    A file that changes during two failed starts in a row is a container's output, such as a log or a database.
    """

    def __init__(self, boundary: Boundary) -> None:
        self._boundary = boundary
        self._mounts: set[Path] = set()
        self._before: Snapshot = {}
        self._digests: dict[Path, bytes] = {}
        self._suspects: set[Path] = set()
        self._output: set[Path] = set()

    def before_rollout(self, sources: Iterable[Source], files: Snapshot) -> None:
        self._mounts = {path for source in sources for path, _ in source.bind_mounts}
        self._before = self._mounted(files)
        self._digests = {file: self._digest(file) for file in self._before if is_dependency_file(str(file))}

    def after_failed_start(self, files: Snapshot) -> set[Path]:
        """Return the files that have now turned out to be output."""
        changed = changed_files(self._before, self._mounted(files)) & self._before.keys()
        output = (changed & self._suspects) - self._output
        self._suspects = changed
        self._output |= output
        return output

    def after_good_start(self) -> None:
        self._suspects, self._output = set(), set()

    def without_rewrites(self, changed: Collection[Path]) -> set[Path]:
        """Leave out the dependency files that were written with the same content, as ``npm install`` does."""
        return {file for file in changed if file not in self._digests or self._digests[file] != self._digest(file)}

    def has_edit(self, changed: Collection[Path], files: Snapshot) -> bool:
        """Whether one of the ``changed`` files may mend a failed start. ``files`` are those that exist now.

        Mounted files that come or go do not count: a container may give each a new name, and sees them anyway.
        """
        return any(
            not self._is_mounted(file) or (file in self._before and file in files and file not in self._output)
            for file in changed
        )

    def _is_mounted(self, file: Path) -> bool:
        return bool(self._mounts) and not self._mounts.isdisjoint((file, *file.parents))

    def _mounted(self, files: Snapshot) -> Snapshot:
        return {file: state for file, state in files.items() if self._is_mounted(file)}

    def _digest(self, file: Path) -> bytes:
        with contextlib.suppress(OSError, OutsideProjectError):
            return hashlib.sha256(self._boundary.read(file, MAX_BYTES)).digest()
        return b""

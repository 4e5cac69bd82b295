"""Copies edited files into a container, deletes removed ones, and runs the command of ``sync+exec``."""

import os
import shutil
import tarfile
import tempfile
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose import labels
from sextant._tools.compose.engine.hooks import run_hook
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.printer import Printer
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.sources.watch_rules import WatchRule
from sextant._tools.project.sync.planning import target_of

_PATHS_PER_COMMAND = 500
_SPOOLED_BYTES = 1 << 20


class Edit(NamedTuple):
    """A path that has changed, and a rule that covers it. ``was_folder`` says that it was an empty folder before."""

    rule: WatchRule
    path: Path
    was_folder: bool = False


def sync(project: Project, container: Container, edits: Collection[Edit], printer: Printer) -> None:
    """Give a container the present state of files. A removed folder stays if the container has own files in it."""
    _require_unprivileged(container)
    workdir = project.engine.get(f"{container.path}/json")["Config"]["WorkingDir"]
    removed: set[str] = set()
    folders: set[str] = set()
    with tempfile.TemporaryFile() as stream:
        with tarfile.open(fileobj=stream, mode="w") as archive:
            for rule, path, was_folder in edits:
                target = target_of(rule, path, workdir)
                if was_folder and (path.is_symlink() or not path.is_dir()):
                    folders.add(target)
                if os.path.lexists(path):
                    _add_if_readable(project, archive, path, target)
                    continue
                if not was_folder:
                    removed.add(target)
                gone = (one for one in path.parents if rule.path in one.parents and not one.is_dir())
                folders.update(target_of(rule, folder, workdir) for folder in gone)
        if not _run_on(project, container, ["rm", "-f"], sorted(removed), printer):
            raise RefusalError("'rm' has failed in its container")
        _run_on(project, container, ["rmdir"], sorted(folders, reverse=True), printer)
        stream.seek(0)
        query = {"path": "/", "copyUIDGID": True, "noOverwriteDirNonDir": True}
        project.engine.put(f"{container.path}/archive", query, stream)


def _add_if_readable(project: Project, archive: tarfile.TarFile, path: Path, target: str) -> None:
    """Add a path's present state. One that cannot be read must not keep the others from the container."""
    assert project.definition is not None, "it has the rules"
    member = tarfile.TarInfo(target.lstrip("/"))
    with tempfile.SpooledTemporaryFile(_SPOOLED_BYTES) as content:
        try:
            _read(path, project.definition.boundary, member, content)
        except (OSError, OutsideProjectError) as error:
            if os.path.lexists(path):  # otherwise the next snapshot has its removal
                project.output.warn(f"{path} is not synced: {error}")
            return
        archive.addfile(member, content)


def _read(path: Path, boundary: Boundary, member: tarfile.TarInfo, content: IO[bytes]) -> None:
    """Fill in an archive's member. A file is copied first, as an editor may shorten it at any time."""
    if path.is_symlink():
        boundary.check(path.parent, "the folder")
        member.type = tarfile.SYMTYPE
        member.linkname = str(path.readlink())
        return
    if path.is_dir():
        member.type = tarfile.DIRTYPE
        status = boundary.check(path, "the folder").stat()
    else:
        with boundary.open(path) as file:
            status = os.fstat(file.fileno())
            shutil.copyfileobj(file, content)
    member.size = content.tell()
    member.mtime = status.st_mtime
    member.mode = status.st_mode & 0o777
    content.seek(0)


def _run_on(project: Project, container: Container, command: list[str], paths: Sequence[str], printer: Printer) -> bool:
    """Run a command on paths as root, who owns the folders that a sync has made. Return whether it has succeeded."""
    batches = (paths[start : start + _PATHS_PER_COMMAND] for start in range(0, len(paths), _PATHS_PER_COMMAND))
    codes = [execute(project, container, {"command": [*command, *batch], "user": "0"}, printer) for batch in batches]
    return not any(codes)


def execute(project: Project, container: Container, hook: JSONObject, printer: Printer) -> int:
    """Run a rule's ``exec``, print its output, and return its exit code."""
    _require_unprivileged(container)
    return run_hook(project, container, hook | {"privileged": False}, printer)


def _require_unprivileged(container: Container) -> None:
    if labels.APPROVED_HOOKS in container.labels:
        raise RefusalError(f"the approval of {container.name} does not cover what 'develop.watch' copies or runs")

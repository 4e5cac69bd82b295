"""Which edited file goes where in a container: by the service's watch rules if it has any, else by its Dockerfile."""

import hashlib
import os
import posixpath
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from sextant._shared.images.building.dockerfile import FILE_NAMES
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.run_inputs import is_dependency_file
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.copy_back import names
from sextant._tools.project.copy_back.declarations import may_be_declared_data
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.sources.project import Source
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.sources.watching import Places, snapshot_of_files
from sextant._tools.project.sync.paths import STATE

MAX_BYTES = 8 << 20
MAX_FILES = 500
"""The limits of what is edited between two builds. Beyond them the image is rebuilt."""


@dataclass(frozen=True, slots=True)
class SyncedFile:
    """A file for a container. A ``content`` of None deletes it.

    ``restarts`` is what a watch rule demands; with None, the container's command decides. ``hooks`` are the commands
    that run once the file has changed. One that ``is_data`` is the application's own, and no edit of its code.
    """

    content: bytes | None
    is_executable: bool = False
    restarts: bool | None = None
    hooks: tuple[tuple[str, ...], ...] = ()
    is_data: bool = False


SyncPlan = dict[str, SyncedFile]
"""Files by their path in the container."""


class _RebuildError(Exception):
    """Only a rebuild can deliver an edit."""


def places_outside_context(source: Source) -> Places:
    """Return the places of the source's watch rules that lie outside its build context, or above it."""
    rules = [rule for rule in source.watch if not rule.path.is_relative_to(source.directory)]
    folders = [(rule.path, DockerIgnore(rule.path, rule.ignore)) for rule in rules if rule.path.is_dir()]
    return Places(folders, [rule.path for rule in rules if not rule.path.is_dir()])


def plan_files(artifact: Artifact, edited: Collection[Path], copied: Collection[Path] = ()) -> SyncPlan | None:
    """Return what containers of ``artifact`` need for the files ``edited`` since its build; None for a rebuild.

    Those that are ``copied`` came from a container.
    """
    plan = SyncPlan()
    size = 0
    try:
        for file in sorted(edited):
            is_data = file in copied or (file.suffix == ".py" and may_be_declared_data(file))
            for path, synced in _by_rules(artifact, file) if artifact.source.watch else _by_image(artifact, file):
                other = plan.get(path, replace(synced, hooks=()))
                plan[path] = replace(
                    synced,
                    restarts=other.restarts or synced.restarts,
                    hooks=other.hooks + synced.hooks,
                    is_data=is_data,
                )
                size += len(synced.content or b"")
                if size > MAX_BYTES or len(plan) > MAX_FILES or not names.is_plain(path):
                    return None
    except _RebuildError:
        return None
    return plan


def is_compiled(source: Source, edited: Collection[Path]) -> bool:
    """Whether a rebuild for the ``edited`` files only compiles them, so that its result may be synced too."""
    is_deeper = any(_describes_build(source, file) or is_dependency_file(str(file)) for file in edited)
    return not is_deeper and not source.watch


def _by_image(artifact: Artifact, file: Path) -> Iterator[tuple[str, SyncedFile]]:
    source = artifact.source
    if _describes_build(source, file) or not file.is_relative_to(source.directory):
        raise _RebuildError
    is_mounted = _is_mounted(source, file)
    if is_mounted and not is_dependency_file(str(file)):
        return
    if (destinations := artifact.destinations(str(file.relative_to(source.directory)))) is None:
        raise _RebuildError
    for destination in () if is_mounted else destinations:
        yield destination, _read(file, source.directory)


def _by_rules(artifact: Artifact, file: Path) -> Iterator[tuple[str, SyncedFile]]:
    """Yield the effect of each rule that covers ``file``. As in Compose, a file that none covers has no effect."""
    if _describes_build(artifact.source, file):
        raise _RebuildError
    for rule in (rule for rule in artifact.source.watch if covers(rule, file)):
        if rule.action is WatchAction.REBUILD:
            raise _RebuildError
        restarts = rule.action in (WatchAction.RESTART, WatchAction.SYNC_RESTART)
        hooks = (rule.command,) if rule.action is WatchAction.SYNC_EXEC and rule.command else ()
        if rule.action is not WatchAction.RESTART and not _is_mounted(artifact.source, file, rule):
            target = target_of(rule, file, artifact.process.get("WorkingDir"))
            root = artifact.source.directory if file.is_relative_to(artifact.source.directory) else rule.path
            yield target, replace(_read(file, root), restarts=restarts, hooks=hooks)
        elif restarts or hooks:
            # The file itself is not copied. A stand-in that changes with it sets off the rule.
            name = hashlib.sha256(os.fsencode(file)).hexdigest()
            state = snapshot_of_files([file]).get(file)
            yield f"{STATE}/watched/{name}", SyncedFile(str(state).encode(), restarts=restarts, hooks=hooks)


def target_of(rule: WatchRule, file: Path, workdir: str | None) -> str:
    """Return the path in the container of a file that ``rule`` covers."""
    target = posixpath.join(workdir or "/", rule.target, file.relative_to(rule.path))
    if file == rule.path and rule.target.endswith("/"):
        target = posixpath.join(target, file.name)
    return posixpath.normpath(target)


def covers(rule: WatchRule, file: Path) -> bool:
    if file == rule.path or not file.is_relative_to(rule.path):
        return file == rule.path
    is_included = not rule.include or DockerIgnore(rule.path, rule.include).excludes(file)
    return is_included and not DockerIgnore(rule.path, rule.ignore).excludes(file)


def _describes_build(source: Source, file: Path) -> bool:
    dockerfiles = [source.dockerfile] if source.dockerfile else [source.directory / name for name in FILE_NAMES]
    ignore_files = [source.directory / ".dockerignore", *(Path(f"{path}.dockerignore") for path in dockerfiles)]
    return file in dockerfiles or file in ignore_files


def _is_mounted(source: Source, file: Path, rule: WatchRule | None = None) -> bool:
    """Whether a file is under the service's bind mount, or in another's folder of data that ``rule`` does not name."""
    return any(
        file.is_relative_to(path) and (target or not (rule and rule.path.is_relative_to(path)))
        for path, target in source.bind_mounts
    )


def _read(file: Path, root: Path) -> SyncedFile:
    """Read a regular file below ``root``. A link needs a rebuild, also one in place of a folder or of ``root``."""
    if file.is_symlink() or file.is_dir() or not file.resolve().is_relative_to(root):
        raise _RebuildError
    try:
        status = file.stat()
        if status.st_size > MAX_BYTES:
            raise _RebuildError
        return SyncedFile(Boundary(root).read(file), is_executable=bool(status.st_mode & 0o100))
    except OutsideProjectError:
        raise _RebuildError from None
    except FileNotFoundError, NotADirectoryError:
        return SyncedFile(None)

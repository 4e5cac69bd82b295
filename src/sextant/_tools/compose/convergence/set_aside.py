"""Archives what a container has written outside its mounts, as docs/format/docker.md describes."""

import base64
import contextlib
import io
import os
import posixpath
import tarfile
import tempfile
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import IO, Any

import orjson

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.engine.client import NOT_FOUND, EngineError, Stream, ignoring
from sextant._tools.compose.engine.project import Container, Project

_DELETED = 2
"""A ``Kind`` of the engine's changes."""
_SOCKET_MODE = 1 << 24
"""Go's ``fs.ModeSocket``."""
_INITS = ("/sbin/docker-init", "/usr/sbin/docker-init")
_WRITTEN_FILES = "/sextant/written-files"


def set_aside(project: Project, container: Container) -> Path | None:
    """Store a stopped container's new and changed files durably. Return the archive, or None if it has no such file."""
    if not (paths := _written_paths(project, container)):
        return None
    archive = _archive_path(project, container.service, container.id)
    with project.engine.stream("GET", f"{container.path}/export") as export, _durable_file(archive) as file:
        for path in sorted(paths - _copy_members(export, paths, file)):
            if not _is_socket(project, container, path):  # which has no content, and no place in an archive
                raise tarfile.TarError(f"the engine's export lacks {path}")
    return archive


def can_set_aside_of_pods(project: Project) -> bool:
    """Whether the engine can archive a pod's files. That of a cluster which is not upgraded yet lacks the route."""
    try:
        project.engine.get(_WRITTEN_FILES, {"container": "none"})
    except EngineError as error:
        if error.status != NOT_FOUND:
            raise
        return error.is_about_missing_container
    return True


def set_aside_of_pod(project: Project, service: str, container_id: str, volumes: list[str]) -> Path | None:
    """Like ``set_aside``, for a pod's stopped container on the engine's node, with the ``volumes`` at some paths."""
    with project.engine.stream("GET", _WRITTEN_FILES, {"container": container_id, "volume": volumes}) as reply:
        if reply.status == HTTPStatus.NO_CONTENT:
            return None
        archive = _archive_path(project, service, container_id)
        with _durable_file(archive) as file:
            file.writelines(reply.pieces())
    return archive


def _archive_path(project: Project, service: str, container_id: str) -> Path:
    assert project.place is not None, "it has been deployed"
    name, namespace = project.place
    folder = project.layout.root / "set-aside" / f"{namespace}.{name}"
    return folder / f"v1-{datetime.now(UTC):%Y%m%d-%H%M%S}-{service}-{container_id[:12]}.tar"


@contextlib.contextmanager
def _durable_file(path: Path) -> Iterator[IO[bytes]]:
    """Yield a file that gets the name ``path`` once the block has succeeded and the content is on the disk."""
    make_dir(path.parent)
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".") as file:
        yield file
        file.flush()
        os.fsync(file.fileno())
        path.hardlink_to(file.name)
    fsync_dir(path.parent)


def _written_paths(project: Project, container: Container) -> set[str]:
    """Return the new and changed paths with their folders, or none if they are only the points of its mounts."""
    changes = project.engine.get(f"{container.path}/changes") or ()
    paths = {change["Path"] for change in changes if change["Kind"] != _DELETED}
    folders = {posixpath.dirname(change["Path"]) for change in changes}
    return paths if paths - folders - _mount_points(project.engine.get(f"{container.path}/json")) else set()


def _mount_points(inspected: JSONObject) -> set[str]:
    declared = [mount["Destination"] for mount in inspected["Mounts"]]
    return {*declared, *(inspected["HostConfig"].get("Tmpfs") or ()), *_INITS}


def _copy_members(export: Stream, paths: Collection[str], file: IO[bytes]) -> set[str]:
    """Archive those of the ``paths`` that the export has, and return them."""
    copied = set()
    with (
        tarfile.open(fileobj=io.BufferedReader(_Body(export.pieces())), mode="r|") as source,
        tarfile.open(fileobj=file, mode="w") as archive,
    ):
        for member in source:
            # The engine's list has U+FFFD for a byte that is not UTF-8.
            path = posixpath.normpath("/" + os.fsencode(member.name).decode(errors="replace"))
            if path in paths:
                archive.addfile(member, source.extractfile(member) if member.isreg() else None)
                copied.add(path)
    return copied


def _is_socket(project: Project, container: Container, path: str) -> bool:
    with ignoring(NOT_FOUND), project.engine.stream("HEAD", f"{container.path}/archive", {"path": path}) as reply:
        status = orjson.loads(base64.b64decode(reply.headers["x-docker-container-path-stat"]))
        return bool(status["mode"] & _SOCKET_MODE)
    return False


class _Body(io.RawIOBase):
    """The pieces of a reply as a file."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._unread = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._unread.readinto(buffer):
            return count
        self._unread = io.BytesIO(next(self._pieces, b""))
        return self._unread.readinto(buffer)

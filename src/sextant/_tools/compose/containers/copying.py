"""Copies files. The engine reads and writes them, also those of a container that does not run."""

import base64
import posixpath
import sys
import tempfile

import orjson

from sextant._shared.foundation.files.temporary import parent_for_large_files
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.archives import last_name, pack, place_in_container, unpack
from sextant._tools.compose.engine.client import NOT_FOUND, Engine, ignoring
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.requests import Copy

_IS_FOLDER = 1 << 31  # Go's ``fs.ModeDir``


def copy_in(engine: Engine, container: Container, copy: Copy) -> None:
    route = f"{container.path}/archive"
    source = copy.source
    destination = posixpath.join("/", copy.destination)
    destination = _stat(engine, route, destination).get("linkTarget") or destination
    if source == "-":
        engine.put(route, {"path": destination, "noOverwriteDirNonDir": True}, sys.stdin.buffer)
        return
    is_folder = bool(_stat(engine, route, destination).get("mode", 0) & _IS_FOLDER)
    folder, name = place_in_container(source, destination, is_folder=is_folder)
    with tempfile.TemporaryFile(dir=parent_for_large_files()) as archive:
        pack(copy, name, archive)
        engine.put(route, {"path": folder, "noOverwriteDirNonDir": True}, archive)


def copy_out(engine: Engine, container: Container, copy: Copy) -> None:
    route = f"{container.path}/archive"
    source = copy.source
    destination = copy.destination
    path = posixpath.normpath(posixpath.join("/", source))
    if copy.follows_link or last_name(source) == ".":
        path = _stat(engine, route, path).get("linkTarget") or path
    with engine.stream("GET", route, {"path": path}) as reply:
        if destination == "-":
            sys.stdout.buffer.writelines(reply.pieces())
            return
        with tempfile.TemporaryFile(dir=parent_for_large_files()) as archive:
            archive.writelines(reply.pieces())
            archive.seek(0)
            unpack(archive, last_name(source), destination)


def _stat(engine: Engine, route: str, path: str) -> JSONObject:
    with ignoring(NOT_FOUND), engine.stream("HEAD", route, {"path": path}) as reply:
        return dict(orjson.loads(base64.b64decode(reply.headers["x-docker-container-path-stat"])))
    return {}

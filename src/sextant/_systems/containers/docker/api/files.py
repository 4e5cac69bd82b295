"""The routes for a container's files: archives, export and changes."""

import asyncio
import base64
import contextlib
import json
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from pathlib import Path, PurePosixPath

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.containers.docker.api.calls import Call, Routes, json_reply
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import ConflictError, InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.files.archives import PathNotFoundError
from sextant._systems.containers.docker.files.changes import DELETED, has_files, list_changes
from sextant._systems.containers.docker.files.view import Mount, View
from sextant._systems.containers.docker.oci.process import user_of

ROUTES = Routes()
_SUPERVISOR_HOME = "/.sextant"
_TAR_TYPE = ("content-type", "application/x-tar")
_NETWORK_FILES = {"HostsPath": "/etc/hosts", "ResolvConfPath": "/etc/resolv.conf", "HostnamePath": "/etc/hostname"}
_UNEXPORTABLE = {"dead": "Dead", "removing": "being removed"}


@ROUTES.on("HEAD", "/containers/{name}/archive")
async def stat_path(call: Call) -> Reply:
    container, path = _target(call)
    async with _view(call, container) as view:
        return Response(200, [_stat_header(await call.engine.store.archives.stat_path(view, path))])


@ROUTES.on("GET", "/containers/{name}/archive")
async def get_archive(call: Call) -> Reply:
    container, path = _target(call)
    archives = call.engine.store.archives
    headers = [_TAR_TYPE]

    async def pieces() -> AsyncIterator[bytes]:
        async with _view(call, container) as view, archives.read_path(view, path) as (path_stat, archive):
            headers.append(_stat_header(path_stat))
            call.engine.store.emit(container, "archive-path")
            yield b""
            async for piece in archive:
                yield piece

    return await _reply_when_ready(headers, pieces())


@ROUTES.on("PUT", "/containers/{name}/archive")
async def put_archive(call: Call) -> Reply:
    container, path = _target(call)
    async with _view(call, container) as view:
        owner = None
        if call.flag("copyUIDGID") and container.config.get("User"):
            user = await asyncio.to_thread(user_of, Path(view.root), container.config["User"], ())
            owner = user["uid"], user["gid"]
        keeps_kinds = call.flag("noOverwriteDirNonDir")
        await call.engine.store.archives.extract(
            view, path, call.request.body_stream, owner=owner, keeps_kinds=keeps_kinds
        )
    call.engine.store.emit(container, "extract-to-dir")
    return Response(200)


@ROUTES.on("GET", "/containers/{name}/export")
async def export(call: Call) -> Reply:
    store = call.engine.store
    container = store.get(call.name)
    if reason := _UNEXPORTABLE.get(container.state.status):
        raise ConflictError(f"You cannot export container {container.id} which is {reason}")

    async def pieces() -> AsyncIterator[bytes]:
        async with store.rootfs(container) as rootfs, store.archives.export(rootfs) as archive:
            yield b""
            async for piece in archive:
                yield piece
        store.emit(container, "export")

    return await _reply_when_ready([("content-type", "application/octet-stream")], pieces())


@ROUTES.on("GET", "/containers/{name}/changes")
async def changes(call: Call) -> Reply:
    store = call.engine.store
    container = store.get(call.name)
    async with store.rootfs(container) as rootfs:
        found = await list_changes(call.engine.daemon.metadata.snapshotter, store.layer_key(container), rootfs)
    documents = [{"Path": os.fsencode(path).decode(errors="replace"), "Kind": kind} for path, kind in found]
    return json_reply(documents or None)


@ROUTES.on("GET", "/sextant/written-files")
async def written_files(call: Call) -> Reply:
    """Archive what a pod's ``container`` has written outside its mounts, for ``compose up`` before it deletes the pod.

    Each ``volume`` is the path of a mount whose content is added. The reply has no content if those are empty, and the
    container has written only folders, the points of its mounts and the state of ``dev``'s supervisor.
    """
    metadata = call.engine.daemon.metadata
    if (container := metadata.state.find_container(call.text("container"))) is None:
        raise NotFoundError(f"No such container: {call.text('container')}")
    rootfs = await asyncio.to_thread(metadata.snapshotter.mount, container.snapshot_key)
    mounts = {mount["containerPath"]: mount["hostPath"] for mount in container.config.get("mounts") or ()}
    volumes = await asyncio.to_thread(_filled_mounts, mounts, call.query.get("volume", ()))
    written = []
    for path, kind in await list_changes(metadata.snapshotter, container.snapshot_key, rootfs):
        is_provided = any(map(PurePosixPath(path).is_relative_to, [*mounts, _SUPERVISOR_HOME]))
        if kind != DELETED and not is_provided:
            written.append((path, kind))
    has_written = await asyncio.to_thread(has_files, rootfs, written)
    if not (volumes or has_written):
        return Response(204)

    async def pieces() -> AsyncIterator[bytes]:
        yield b""
        async with contextlib.aclosing(call.engine.store.archives.read_layer(rootfs, written, volumes)) as archive:
            async for piece in archive:
                yield piece

    return await _reply_when_ready([("content-type", "application/x-tar")], pieces())


def _filled_mounts(sources: Mapping[str, str], paths: Iterable[str]) -> list[Mount]:
    """Return the mounts at ``paths`` that are not empty. ``sources`` has each mount's folder on the node."""
    mounts = []
    for path in paths:
        if path not in sources:
            raise InvalidParameterError(f"the container has no volume at {path}")
        if any(Path(sources[path]).iterdir()):
            mounts.append(Mount(os.path.realpath(sources[path]), path, is_writable=True))
    return mounts


def _target(call: Call) -> tuple[Container, str]:
    if not call.text("path"):
        raise InvalidParameterError("bad parameter: path cannot be empty")
    return call.engine.store.get(call.name), call.text("path")


@contextlib.asynccontextmanager
async def _view(call: Call, container: Container) -> AsyncIterator[View]:
    """Give the container's root with its volumes. As in Docker, it has none of the container's tmpfs mounts."""
    engine = call.engine
    is_writable = not container.host_config.get("ReadonlyRootfs")
    async with engine.volumes.sources(container) as sources, engine.store.rootfs(container) as rootfs:
        mounts = await asyncio.to_thread(_mounts, container, engine.networks.paths(container), sources)
        try:
            yield View(str(rootfs), mounts, is_writable)
        except PathNotFoundError:
            raise NotFoundError(f"Could not find the file {call.text('path')} in container {call.name}") from None


def _mounts(container: Container, network_files: dict[str, str], sources: list[JSONObject]) -> list[Mount]:
    mounts = [
        Mount(os.path.realpath(source), _NETWORK_FILES[key], is_writable=True)
        for key, source in network_files.items()
        if source
    ]
    for entry in sources:
        options = container.mount_specs[entry["Destination"]].get("BindOptions") or {}
        mounts.append(Mount(entry["Source"], entry["Destination"], entry["RW"], not options.get("NonRecursive")))
    return mounts


async def _reply_when_ready(headers: list[tuple[str, str]], body: AsyncIterator[bytes]) -> Reply:
    """Wait for the empty piece with which ``body`` begins, so that a failure before it still gets its status."""
    await anext(body)
    return Response(200, headers, body)


def _stat_header(path_stat: JSONObject) -> tuple[str, str]:
    return "x-docker-container-path-stat", base64.b64encode(json.dumps(path_stat).encode()).decode()

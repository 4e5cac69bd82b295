"""The Version and Introspection services."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import os
import uuid
from dataclasses import asdict
from pathlib import Path

from sextant import __version__
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.grpc import Status
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.filters import select
from sextant._systems.containers.runtime.containerd.protocol import Call
from sextant._systems.containers.runtime.errors import NotFoundError, UnimplementedError
from sextant._systems.containers.runtime.plugins.graph import Plugin


class Introspection:
    """Tells clients which runtime this is, and which plug-ins it has."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def Version(self, _request: JSONObject, _: Call) -> JSONObject:
        return {"version": __version__, "revision": "sextant"}

    async def Server(self, _request: JSONObject, _: Call) -> JSONObject:
        return {"uuid": self._uuid(), "pid": os.getpid(), "pidns": _pid_namespace()}

    async def Plugins(self, request: JSONObject, _: Call) -> JSONObject:
        return {"plugins": select(self._plugins(), request["filters"])}

    async def PluginInfo(self, request: JSONObject, _: Call) -> JSONObject:
        key = (request["type"], request["id"])
        plugin = next((one for one in self._plugins() if (one["type"], one["id"]) == key), None)
        if plugin is None:
            raise NotFoundError(f"plugin {'.'.join(key)}")
        if "options" not in request:
            return {"plugin": plugin}
        if key not in self._daemon.plugin_info:
            raise UnimplementedError(f"plugin {'.'.join(key)} does not provide extra information")
        return {"plugin": plugin, "extra": await self._daemon.plugin_info[key](request["options"])}

    def _plugins(self) -> list[JSONObject]:
        services = [{"type": type_, "id": id_} for type_, id_ in self._daemon.plugin_info]
        return [*map(_describe, self._daemon.context.plugins), *services]

    def _uuid(self) -> str:
        path = self._daemon.directory / "uuid"
        if not path.exists():
            make_dir(path.parent)
            write_atomic(path, str(uuid.uuid4()).encode())
        return path.read_text()


def _pid_namespace() -> int:
    return Path("/proc/self/ns/pid").stat().st_ino


def _describe(plugin: Plugin) -> JSONObject:
    message = plugin.to_json()
    if plugin.type in ("snapshotter", "differ"):
        message["platforms"] = [asdict(host_platform())]
    if plugin.status != "ok":
        suffix = ": skip plugin" if plugin.status == "skip" else ""
        message["initErr"] = {"code": Status.UNKNOWN, "message": plugin.reason + suffix}
    elif plugin.type == "snapshotter":
        message["exports"] = {"root": str(plugin.instance.directory)}
    return message

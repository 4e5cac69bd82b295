"""The device manager: advertises device plug-ins' resources and allocates their devices to containers.

Promises: a device is allocated to one pod at a time, and allocations survive container and agent restarts. Upstream
counterpart: kubelet's device manager.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import aclosing
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GRPC_LIMITS, GrpcError, Services, Status
from sextant._shared.wire.grpc.stubs import serve_unary
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._systems.kubernetes.node.plugins.protocols import DEVICE_PLUGIN, DEVICE_REGISTRATION, KUBELET, call, dialed
from sextant._systems.kubernetes.node.pod.criconfig import mount
from sextant._systems.kubernetes.node.pod.resources import amount
from sextant._systems.kubernetes.node.pod.spec import init_containers, is_sidecar

VERSION = "v1beta1"
_CALL_SECONDS = 30.0
_CAPACITY_SECONDS = 300.0
"""How long the devices of a plug-in that is gone still count as the node's capacity."""
_RESOURCE = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}(?<!kubernetes\.io)/[A-Za-z0-9][\w.-]{0,62}", re.ASCII)

logger = logging.getLogger("sextant.node.devices")


class DeviceError(SextantError):
    """Devices cannot currently be allocated to a container."""


@dataclass(slots=True)
class _Plugin:
    socket: Path
    options: JSONObject = field(default_factory=dict)
    is_healthy: dict[str, bool] = field(default_factory=dict)
    numa_nodes: dict[str, list[JSONObject]] = field(default_factory=dict)


class DeviceManager:
    """The device plug-in manager. It serves the registration socket ``kubelet.sock`` in ``directory``.

    ``is_active`` takes a pod UID and returns whether that pod still needs its devices. ``translate`` maps the
    kubelet's standard paths, by which plug-ins in pods name their sockets, to this node's.
    """

    def __init__(
        self,
        directory: Path,
        is_active: Callable[[str], bool],
        on_change: Callable[[], None],
        translate: Callable[[Path], Path] = Path,
    ) -> None:
        self._translate = translate
        self._directory = directory
        self._is_active = is_active
        self._on_change = on_change
        self._checkpoint = directory / "allocations.json"
        kept = orjson.loads(self._checkpoint.read_bytes()) if presence.exists(self._checkpoint) else {}
        self._plugins = {name: _Plugin(directory) for name in kept.get("resources", ())}
        self._allocations: list[JSONObject] = kept.get("allocations", [])
        self._allocating = asyncio.Lock()

    async def serve(self, host: Host) -> None:
        """Serve plug-in registrations until cancelled."""
        self._host = host
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o750)
        for socket in filter(Path.is_socket, self._directory.iterdir()):
            socket.unlink()  # which tells its plug-in to register again
        services = Services()
        serve_unary(services, KUBELET, DEVICE_REGISTRATION, "Register", self._on_register)
        server = HttpServer(
            _not_found, [UnixListener(str(self._directory / "kubelet.sock"))], GRPC_LIMITS, streams=services
        )
        try:
            await server.start(host)
            await asyncio.Event().wait()
        except (OSError, SextantError) as error:
            logger.warning("device plug-ins cannot register: %s", error)
        finally:
            await server.stop()

    def resources(self) -> dict[str, tuple[int, int]]:
        """Return the total and the healthy device count of each extended resource."""
        return {name: (len(one.is_healthy), sum(one.is_healthy.values())) for name, one in self._plugins.items()}

    def allocatable(self) -> list[JSONObject]:
        """Return the healthy devices, allocated or not, as ContainerDevices of the pod-resources API."""
        return [
            entry
            for name, plugin in self._plugins.items()
            for entry in self._described(name, filter(plugin.is_healthy.get, plugin.is_healthy))
        ]

    def allocated(self, uid: str, container: str) -> list[JSONObject]:
        """Return the devices of a pod's container, as ContainerDevices of the pod-resources API."""
        return [
            entry
            for allocation in self._allocations
            if (allocation["pod"], allocation["container"]) == (uid, container)
            for entry in self._described(allocation["resource"], allocation["ids"])
        ]

    def _described(self, name: str, ids: Iterable[str]) -> Iterator[JSONObject]:
        """Yield an entry for each device and each of its NUMA nodes, as the kubelet does."""
        for device in ids:
            topologies = [{"topology": {"nodes": [node]}} for node in self._plugins[name].numa_nodes.get(device, ())]
            for topology in topologies or [{}]:
                yield {"resourceName": name, "deviceIds": [device], **topology}

    async def _on_register(self, request: JSONObject) -> JSONObject:
        await self.register(request["resourceName"], self._directory / request["endpoint"], [request["version"]])
        return {}

    async def register(self, name: str, endpoint: Path, versions: list[str]) -> None:
        if VERSION not in versions:
            raise GrpcError(
                Status.INVALID_ARGUMENT, f"requested API versions {versions} are not supported, {VERSION} is"
            )
        if not _RESOURCE.fullmatch(name):
            raise GrpcError(
                Status.INVALID_ARGUMENT, f'the ResourceName "{name}" is invalid: want vendor-domain/resource'
            )
        endpoint = self._translate(endpoint)
        options = await call(endpoint, DEVICE_PLUGIN, "GetDevicePluginOptions", {}, _CALL_SECONDS)
        self._plugins[name] = plugin = _Plugin(endpoint, options)
        self._save()
        self._host.spawn(self._follow(name, plugin), name=f"devices {name}")

    async def deregister(self, name: str) -> None:
        self._plugins[name] = _Plugin(self._directory)
        self._on_change()

    async def _follow(self, name: str, plugin: _Plugin) -> None:
        try:
            async with dialed(plugin.socket, DEVICE_PLUGIN) as stub, aclosing(stub.stream("ListAndWatch", {})) as lists:
                async for listed in lists:
                    plugin.is_healthy = {device["ID"]: device["health"] == "Healthy" for device in listed["devices"]}
                    plugin.numa_nodes = {
                        device["ID"]: (device.get("topology") or {}).get("nodes", []) for device in listed["devices"]
                    }
                    self._on_change()
        except GrpcError as error:
            logger.warning("the device plug-in of %s is gone: %s", name, error)
        plugin.is_healthy = dict.fromkeys(plugin.is_healthy, False)
        self._on_change()
        await self._host.clock.sleep(_CAPACITY_SECONDS)
        plugin.is_healthy = {}
        self._on_change()

    async def equip(self, pod: JSONObject, container: JSONObject, config: JSONObject) -> None:
        """Allocate the container's devices and add the plug-ins' responses to its CRI ContainerConfig.

        Raises:
            DeviceError: too few devices are free and healthy, or a plug-in failed.

        """
        for name, text in ((container.get("resources") or {}).get("limits") or {}).items():
            if (plugin := self._plugins.get(name)) is None or not (count := amount(name, text)):
                continue
            try:
                async with self._allocating:
                    given = await self._allocation(pod, container["name"], name, count)
                if plugin.options.get("preStartRequired"):
                    await call(
                        plugin.socket, DEVICE_PLUGIN, "PreStartContainer", {"devicesIds": given["ids"]}, _CALL_SECONDS
                    )
            except GrpcError as error:
                raise DeviceError(f"the device plug-in of {name} failed: {error.message}") from error
            _add(config, given["reply"])

    async def _allocation(self, pod: JSONObject, container: str, name: str, count: int) -> JSONObject:
        uid, plugin = pod["metadata"]["uid"], self._plugins[name]
        self._allocations = [allocation for allocation in self._allocations if self._is_active(allocation["pod"])]
        held = {
            (allocation["pod"], allocation["container"]): allocation
            for allocation in self._allocations
            if allocation["resource"] == name
        }
        if (uid, container) in held:
            return held[uid, container]
        ended = {(uid, container["name"]) for container in init_containers(pod) if not is_sidecar(container)}
        taken = {device for key, one in held.items() if key not in ended for device in one["ids"]}
        free = [device for device, is_healthy in plugin.is_healthy.items() if is_healthy and device not in taken]
        if len(free) < count:
            raise DeviceError(
                f"requested number of devices unavailable for {name}. Requested: {count}, Available: {len(free)}"
            )
        reused = [device for device in free if any(device in held[key]["ids"] for key in ended & held.keys())][:count]
        preferred = []
        if plugin.options.get("getPreferredAllocationAvailable"):
            wish = {"availableDeviceIDs": free, "mustIncludeDeviceIDs": reused, "allocationSize": count}
            preferred = [
                device_id
                for device_id in (await _ask(plugin, "GetPreferredAllocation", wish))["deviceIDs"]
                if device_id in free
            ]
        ids = list(dict.fromkeys([*reused, *preferred, *free]))[:count]
        reply = await _ask(plugin, "Allocate", {"devicesIds": ids})
        self._allocations.append({"pod": uid, "container": container, "resource": name, "ids": ids, "reply": reply})
        self._save()
        return self._allocations[-1]

    def _save(self) -> None:
        write_atomic(
            self._checkpoint,
            orjson.dumps({"version": 1, "resources": list(self._plugins), "allocations": self._allocations}),
        )


async def _ask(plugin: _Plugin, method: str, request: JSONObject) -> JSONObject:
    reply = await call(plugin.socket, DEVICE_PLUGIN, method, {"containerRequests": [request]}, _CALL_SECONDS)
    if not reply["containerResponses"]:
        raise GrpcError(Status.INTERNAL, f"{method} answered for no container")
    return dict(reply["containerResponses"][0])


def _add(config: JSONObject, reply: JSONObject) -> None:
    config["envs"][:0] = [{"key": key, "value": value} for key, value in reply["envs"].items()]
    config["mounts"] += [
        mount(device_mount["hostPath"], device_mount["containerPath"], readonly=device_mount["readOnly"])
        for device_mount in reply["mounts"]
    ]
    config["annotations"] = reply["annotations"] | config["annotations"]
    config.setdefault("devices", []).extend(reply["devices"])
    config.setdefault("CDIDevices", []).extend(reply["cdiDevices"])


async def _not_found(_: Request) -> Response:
    return Response(404)

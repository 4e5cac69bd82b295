"""The pod-resources API, which tells exporters such as dcgm-exporter which container has which device.

Upstream counterpart: kubelet's ``apis/podresources``.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcError, GrpcServer, Services, Status
from sextant._shared.wire.grpc.stubs import serve_unary
from sextant._shared.wire.http.server import UnixListener
from sextant._shared.wire.proto.schema import Schema
from sextant._systems.kubernetes.node.plugins.devices import DeviceManager
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.pod.spec import app_containers, sidecars

SCHEMA = Schema(Path(__file__).with_name("podresources.z"))
LISTER = "v1.PodResourcesLister"

logger = logging.getLogger("sextant.node.podresources")


class PodResourcesServer:
    """Serves ``v1.PodResourcesLister`` at ``kubelet.sock`` in ``directory``. ``pods`` lists the node's pods.

    The node pins neither CPUs nor memory, so only devices are reported.
    """

    def __init__(self, directory: Path, pods: Callable[[], list[JSONObject]], devices: DeviceManager) -> None:
        self._directory = directory
        self._pods = pods
        self._devices = devices

    async def serve(self, host: Host) -> None:
        """Serve until cancelled. Pods run without this API, so a failure to listen is only logged."""
        services, socket = Services(), self._directory / "kubelet.sock"
        methods = {"List": self._list, "Get": self._get, "GetAllocatableResources": self._allocatable}
        for name, method in methods.items():
            serve_unary(services, SCHEMA, LISTER, name, method)
        server = GrpcServer(services, [UnixListener(str(socket))])
        try:
            self._directory.mkdir(parents=True, exist_ok=True, mode=0o750)
            socket.unlink(missing_ok=True)
            await server.start(host)
            await asyncio.Event().wait()
        except (OSError, SextantError) as error:
            logger.warning("the pod-resources API is not served: %s", error)
        finally:
            await server.stop()

    async def _list(self, _request: JSONObject) -> JSONObject:
        active = (pod for pod in self._pods() if (pod.get("status") or {}).get("phase") not in FINAL_PHASES)
        return {"podResources": [self._resources(pod) for pod in active]}

    async def _get(self, request: JSONObject) -> JSONObject:
        namespace, name = request["podNamespace"], request["podName"]
        for pod in self._pods():
            if (pod["metadata"]["namespace"], pod["metadata"]["name"]) == (namespace, name):
                return {"podResources": self._resources(pod)}
        raise GrpcError(Status.UNKNOWN, f"pod {name} in namespace {namespace} not found")

    async def _allocatable(self, _request: JSONObject) -> JSONObject:
        return {"devices": self._devices.allocatable()}

    def _resources(self, pod: JSONObject) -> JSONObject:
        metadata = pod["metadata"]
        containers = [
            {"name": container["name"], "devices": self._devices.allocated(metadata["uid"], container["name"])}
            for container in (*sidecars(pod), *app_containers(pod))
        ]
        return {"name": metadata["name"], "namespace": metadata["namespace"], "containers": containers}

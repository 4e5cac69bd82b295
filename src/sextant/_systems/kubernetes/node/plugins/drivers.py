"""The node's registered CSI drivers and its CSINode object. Upstream counterpart: ``nodeinfomanager``."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CSINODES, NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.plugins.protocols import CSI_NODE, call


@dataclass(frozen=True, slots=True)
class Driver:
    """A registered CSI driver's Node service, and whether it knows the node's directory as /var/lib/kubelet."""

    socket: Path
    capabilities: frozenset[str]
    uses_kubelet_root: bool = False

    async def call(self, method: str, request: JSONObject, seconds: float = 120.0) -> JSONObject:
        return await call(self.socket, CSI_NODE, method, request, seconds)


class CSIDrivers:
    """Keeps the node's CSINode object and topology labels in sync with the ``registered`` CSI drivers.

    ``translate`` maps the kubelet's standard paths, by which drivers in pods name their sockets, to this node's.
    """

    def __init__(self, client: RestClient, node_name: str, translate: Callable[[Path], Path] = Path) -> None:
        self._translate = translate
        self.registered: dict[str, Driver] = {}
        self._client = client
        self._node_name = node_name

    async def register(self, name: str, endpoint: Path, versions: list[str]) -> None:
        if not any(version.removeprefix("v").startswith("1.") for version in versions):
            raise SextantError(f"CSI driver {name} speaks {versions}: want a version 1.x")
        socket = self._translate(endpoint)
        info = await call(socket, CSI_NODE, "NodeGetInfo", {})
        able = (await call(socket, CSI_NODE, "NodeGetCapabilities", {}))["capabilities"]
        topology = info.get("accessibleTopology", {}).get("segments", {})
        entry = {"name": name, "nodeID": info["nodeId"], "topologyKeys": sorted(topology)}
        if info["maxVolumesPerNode"] > 0:
            entry["allocatable"] = {"count": info["maxVolumesPerNode"]}
        await self._announce(name, [entry], topology)
        capabilities = frozenset(capability["rpc"]["type"] for capability in able if "rpc" in capability)
        self.registered[name] = Driver(socket, capabilities, uses_kubelet_root=socket != endpoint)

    async def deregister(self, name: str) -> None:
        self.registered.pop(name, None)
        await self._announce(name, [], {})

    async def _announce(self, name: str, entries: list[JSONObject], labels: JSONObject) -> None:
        found = await self._csi_node()
        drivers = [driver for driver in found["spec"].get("drivers") or () if driver["name"] != name] + entries
        ids = orjson.dumps({driver["name"]: driver["nodeID"] for driver in drivers}).decode()
        metadata = {"labels": labels, "annotations": {"csi.volume.kubernetes.io/nodeid": ids}}
        await self._client.patch(NODES, self._node_name, {"metadata": metadata})
        await self._client.update(CSINODES, {**found, "spec": {"drivers": drivers}})

    async def _csi_node(self) -> JSONObject:
        if csi_node := await find(self._client, CSINODES, self._node_name):
            return csi_node
        uid = (await self._client.get(NODES, self._node_name))["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "Node", "name": self._node_name, "uid": uid}
        return await self._client.create(
            CSINODES, {"metadata": {"name": self._node_name, "ownerReferences": [owner]}, "spec": {"drivers": []}}
        )

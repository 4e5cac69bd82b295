"""The node's part in expanding a CSI volume: NodeExpandVolume, then the claim's status.

Promises: a failure is reported on the claim and the pod, and is retried. It fails a new mount, not one in use.
Upstream counterpart: ``operationexecutor.NodeExpander``.
"""

import logging
from collections.abc import Awaitable, Callable

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, rfc3339
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError

type Expand = Callable[[int], Awaitable[bool]]
"""Expands a mounted volume to a size in bytes. Returns False if its driver has nothing to do on nodes."""

_NOT_REQUIRED = "volume.kubernetes.io/node-expansion-not-required"
_RESIZE_CONDITIONS = {"Resizing", "FileSystemResizePending", "ControllerResizeError", "NodeResizeError"}
_INFEASIBLE = {Status.INVALID_ARGUMENT, Status.OUT_OF_RANGE, Status.NOT_FOUND}

logger = logging.getLogger("sextant.node.volumes")


class NodeExpander:
    """Finishes the expansions that a driver's external resizer leaves to the node."""

    def __init__(self, client: RestClient, events: EventRecorder) -> None:
        self._client, self._events = client, events

    async def sync(
        self, pod: JSONMapping, claim: JSONMapping, volume: JSONMapping, expand: Expand, mounted_size: str
    ) -> str:
        """Expand the mounted PersistentVolume ``volume`` if that is due, and return its size on this node.

        ``mounted_size`` is the last such answer, or "" if the volume has just been mounted.

        Raises:
            VolumeSourceError: the volume has just been mounted, and its expansion has failed.

        """
        is_new = not mounted_size
        mounted_size = mounted_size or _storage(claim["status"], "capacity")
        size = size_due(claim, volume, mounted_size)
        if not size:
            return mounted_size
        subject = f'for volume "{volume["metadata"]["name"]}"'
        try:
            is_expanded = await self._expand(claim, size, expand)
        except (GrpcError, VolumeSourceError) as error:
            failure = f"MountVolume.NodeExpandVolume failed {subject} : {error}"
            for obj in _involved(pod, claim):
                self._events.warning(obj, "VolumeResizeFailed", failure)
            # a driver that expands only unused volumes would otherwise keep the pod from ever starting
            is_in_use = isinstance(error, GrpcError) and error.code == Status.FAILED_PRECONDITION
            if is_new and not is_in_use:
                raise VolumeSourceError(failure) from error
        except (StatusError, TransportError) as error:
            if is_new:
                raise VolumeSourceError(f"the expansion {subject} was not recorded: {error}") from error
            logger.info("the expansion %s is tried again later: %s", subject, error)
        else:
            for obj in _involved(pod, claim) if is_expanded else ():
                text = f"MountVolume.NodeExpandVolume succeeded {subject} {pod['spec'].get('nodeName', '')}"
                self._events.normal(obj, "FileSystemResizeSuccessful", text)
            return size
        return mounted_size

    async def _expand(self, claim: JSONMapping, size: str, expand: Expand) -> bool:
        state = _storage(claim["status"], "allocatedResourceStatuses")
        if not state and not _is_less(_storage(claim["status"], "capacity"), size):
            return await expand(Quantity.parse(size).value())  # another node has finished, and written the status
        if state == "NodeResizePending":
            claim = await self._patch(claim, {"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}})
        conditions = claim["status"].get("conditions") or []
        try:
            is_expanded = await expand(Quantity.parse(size).value())
        except GrpcError as error:
            failure: JSONObject = {"conditions": self._with_error(conditions, error)}
            if state and error.code in _INFEASIBLE:
                failure["allocatedResourceStatuses"] = {"storage": "NodeResizeInfeasible"}
            await self._patch(claim, failure)
            raise
        if is_expanded:
            states = claim["status"].get("allocatedResourceStatuses") or {}
            finished = {
                "capacity": {"storage": size},
                "allocatedResourceStatuses": {"storage": None} if states.keys() - {"storage"} else None,
                "conditions": [one for one in conditions if one["type"] not in _RESIZE_CONDITIONS] or None,
            }
            await self._patch(claim, finished)
        elif state:
            raise VolumeSourceError("NodeExpand is not supported by the CSI driver")
        return is_expanded

    def _with_error(self, conditions: list[JSONObject], error: GrpcError) -> list[JSONObject]:
        earlier = next((condition for condition in conditions if condition["type"] == "NodeResizeError"), {})
        since = earlier.get("lastTransitionTime") or rfc3339(self._client.clock.now())
        failure = {"type": "NodeResizeError", "status": "True", "lastTransitionTime": since}
        others = [condition for condition in conditions if condition is not earlier]
        return [*others, failure | {"message": f"failed to expand pvc with {error}"}]

    async def _patch(self, claim: JSONMapping, status: JSONObject) -> JSONObject:
        """Patch the claim's status, unless the claim has changed: the resizer may have begun another expansion."""
        metadata = claim["metadata"]
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": status}
        return await self._client.patch(
            PERSISTENTVOLUMECLAIMS, metadata["name"], patch, metadata["namespace"], subresource="status"
        )


def size_due(claim: JSONMapping, volume: JSONMapping, mounted_size: str) -> str:
    """Return the size to which this node must expand a volume that it has mounted with ``mounted_size``, or ""."""
    status, size = claim["status"], _storage(volume["spec"], "capacity")
    state, allocated = (_storage(status, field) for field in ("allocatedResourceStatuses", "allocatedResources"))
    if state:
        return (allocated or size) if state in ("NodeResizePending", "NodeResizeInProgress") else ""
    if _is_less(_storage(status, "capacity"), size):
        return "" if allocated else size  # older resizers set neither field
    is_on_every_node = "ReadWriteMany" in volume["spec"]["accessModes"] and _NOT_REQUIRED not in annotations(
        dict(claim)
    )
    return size if is_on_every_node and _is_less(mounted_size, size) else ""


def _storage(fields: JSONMapping, name: str) -> str:
    return str((fields.get(name) or {}).get("storage") or "")


def _is_less(size: str, other: str) -> bool:
    return bool(size and other) and Quantity.parse(size) < Quantity.parse(other)


def _involved(pod: JSONMapping, claim: JSONMapping) -> list[JSONObject]:
    return [{**obj, "apiVersion": "v1", "kind": kind} for kind, obj in (("Pod", pod), ("PersistentVolumeClaim", claim))]

"""Keeps the pod CIDRs of joined nodes unique when several API servers share a store.

The controller manager allocates them. A leader that has lost its lease without noticing may allocate the same CIDR as
its successor; the second write then fails with a conflict.
"""

from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.objects.verbs import WriteHooks
from sextant._systems.kubernetes.apiserver.persistence.fencing import Fence, Reservation

# Marks the nodes of ``sextant join``. As in Kubernetes, other nodes may have any range.
_TUNNEL_ADDRESS = "sextant.dev/tunnel-address"


class PodRangeReservation(WriteHooks):
    """Rejects a write that gives a joined node the pod CIDR of another node."""

    def __init__(self, registry: ResourceRegistry, fence: Fence) -> None:
        self._registry = registry
        self._fence = fence
        self._writing: dict[str, JSONObject] = {}

    async def begin(self, new: JSONObject, old: JSONObject | None, *, dry_run: bool) -> Reservation | None:
        wanted = _range(new)
        if dry_run or wanted in {"", _range(old)} or _TUNNEL_ADDRESS not in meta.annotations(new):
            return None
        if self._writing.setdefault(wanted, new) is not new:
            raise _conflict(new)
        return Reservation(self._fence, partial(self._check, new))

    def end(self, new: JSONObject | None, old: JSONObject | None, *, written: bool) -> None:  # noqa: ARG002 - the base's
        if new is not None and self._writing.get(_range(new)) is new:
            del self._writing[_range(new)]

    async def _check(self, new: JSONObject) -> None:
        for node in (await self._registry.store_of("", "nodes").list())["items"]:
            if _range(node) == _range(new) and meta.name(node) != meta.name(new):
                raise _conflict(new)


def _range(node: JSONObject | None) -> str:
    return str(((node or {}).get("spec") or {}).get("podCIDR") or "")


def _conflict(node: JSONObject) -> status.StatusError:
    return status.conflict(GroupResource("", "nodes"), meta.name(node), f"pod CIDR {_range(node)} is already allocated")

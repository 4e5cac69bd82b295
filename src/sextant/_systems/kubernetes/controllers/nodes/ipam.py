"""Pod CIDR allocation for nodes added by ``sextant join``, and approval of their serving certificates.

A node gets a certificate only for its own gateway address, so it cannot impersonate another server. Upstream
counterpart: pkg/controller/nodeipam.
"""

from collections.abc import Collection
from ipaddress import IPv4Network

from cryptography import x509
from cryptography.x509.oid import NameOID

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, NODES
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.certificates import check_kubelet_serving, read_request
from sextant._systems.kubernetes.controllers.context import ControllerContext, ControllersConfig

TUNNEL_ADDRESS = "sextant.dev/tunnel-address"
_ALL = "ranges"
_RANGE_INDEX, _WAITING = "range", "waiting"
_NODE_INDEX = "requesting-node"
_RETRY_SECONDS = 30.0


def node_ranges(cluster_cidr: str) -> tuple[str, ...]:
    """Return the pod CIDRs for joining nodes. The lower half of ``cluster_cidr`` is the first machine's."""
    _, upper_half = IPv4Network(cluster_cidr).subnets()
    return tuple(map(str, upper_half.subnets(new_prefix=24)))


RANGES = node_ranges(ControllersConfig().cluster_cidr)


class RangeAllocator:
    """Assigns a free pod CIDR to each node that has a tunnel address but no CIDR."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        self._ranges = node_ranges(context.config.cluster_cidr)
        self.runner = Runner("node-ipam", self.sync, context.clock)
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._nodes.add_index(_RANGE_INDEX, _by_range)
        # By UID. An offer stands until the cache shows what became of it: a write that failed may have been stored.
        self._offered: dict[str, str] = {}
        self.runner.watch(nodes, lambda node: [_ALL] if _is_waiting(node) else [])

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, _key: str) -> Result | None:
        waiting = {meta.uid(node): node for node in self._nodes.by_index(_RANGE_INDEX, _WAITING)}
        self._offered = {uid: one for uid, one in self._offered.items() if uid in waiting and self._is_free(one)}
        for uid, node in waiting.items():
            free = (
                pod_range
                for pod_range in self._ranges
                if self._is_free(pod_range) and pod_range not in self._offered.values()
            )
            if (chosen := self._offered.get(uid) or next(free, None)) is None:
                self._recorder.warning(node, "CIDRNotAvailable", f"all {len(self._ranges)} pod ranges are in use")
                return Result(after=_RETRY_SECONDS)
            self._offered[uid] = chosen
            as_seen = {"resourceVersion": node["metadata"]["resourceVersion"]}
            patch = {"metadata": as_seen, "spec": {"podCIDR": chosen, "podCIDRs": [chosen]}}
            await self._client.patch(NODES, meta.name(node), patch)
        return None

    def _is_free(self, pod_range: str) -> bool:
        return not self._nodes.count(_RANGE_INDEX, pod_range)


class GatewayApprover:
    """Approves a node's serving CSR for its gateway address, the first address of its pod CIDR.

    The CIDR must belong to that node alone.
    """

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        self._requests = context.informers.informer(CERTIFICATESIGNINGREQUESTS)
        self._ranges = node_ranges(context.config.cluster_cidr)
        self.runner = Runner("gateway-approver", self.sync, context.clock)
        self._requests.store.add_index(_NODE_INDEX, _by_requesting_node)
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._nodes.add_index(_RANGE_INDEX, _by_range)
        self.runner.watch(self._requests)
        self.runner.watch(nodes, self._requests_of)

    async def run(self) -> None:
        await self.runner.run()

    def _requests_of(self, node: JSONObject) -> list[str]:
        """Return the names of a node's pending CSRs, to recheck them when the node changes.

        A CSR may reach the cache before the node's pod CIDR does, and cannot be approved until then.
        """
        return [meta.name(request) for request in self._requests.store.by_index(_NODE_INDEX, meta.name(node))]

    async def sync(self, key: str) -> Result | None:
        request = self._requests.store.get(key)
        if request is None or not (names := _by_requesting_node(request)):
            return None
        own = _range(self._nodes.get(names[0]) or {})
        if is_own_gateway(request["spec"], self._nodes.by_index(_RANGE_INDEX, own), self._ranges):
            text = "Auto approving a node's serving certificate for its own gateway."
            status = {"conditions": [conditions.make("Approved", "True", "AutoApproved", text, self._clock.now())]}
            await self._client.update(CERTIFICATESIGNINGREQUESTS, {**request, "status": status}, subresource="approval")
        return None


def is_own_gateway(spec: JSONObject, nodes: list[JSONObject], allowed: Collection[str] = RANGES) -> bool:
    user, wanted = spec.get("username", ""), read_request(spec["request"])
    subject = [attribute.value for attribute in wanted.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if subject != [user] or check_kubelet_serving(wanted, set(spec.get("usages") or ())):
        return False
    ranges = {f"system:node:{meta.name(node)}": _range(node) for node in nodes}
    own = ranges.pop(user, "")
    names = list(wanted.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    return own in allowed and own not in ranges.values() and names == [x509.IPAddress(IPv4Network(own)[1])]


def _by_requesting_node(request: JSONObject) -> list[str]:
    """Index function: the name of the node that submitted a pending kubelet-serving CSR."""
    if request["spec"]["signerName"] != "kubernetes.io/kubelet-serving" or request.get("status"):
        return []
    return [request["spec"].get("username", "").removeprefix("system:node:")]


def _by_range(node: JSONObject) -> list[str]:
    if _is_waiting(node):
        return [_WAITING]
    return [_range(node)] if _range(node) else []


def _range(node: JSONObject) -> str:
    return str((node.get("spec") or {}).get("podCIDR") or "")


def _is_waiting(node: JSONObject) -> bool:
    return bool(meta.annotations(node).get(TUNNEL_ADDRESS)) and not _range(node)

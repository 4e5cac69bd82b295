"""Pod ranges for the nodes that ``sextant join`` adds, and serving certificates for an address in them.

Promises: a node gets a certificate for nothing but its own gateway, so it cannot pose as a server elsewhere.
Upstream counterpart: pkg/controller/nodeipam.
"""

from ipaddress import IPv4Network

from cryptography import x509
from cryptography.x509.oid import NameOID

from sextant.apimachinery import meta
from sextant.client.controller.runner import Result, Runner
from sextant.client.resources import CERTIFICATESIGNINGREQUESTS, NODES
from sextant.controllers import conditions
from sextant.controllers.certificates import check_kubelet_serving, read_request
from sextant.controllers.context import ControllerContext
from sextant.foundation.jsonio import JSONObject

TUNNEL_ADDRESS = "sextant.dev/tunnel-address"
RANGES = tuple(f"10.89.{number}.0/24" for number in range(256))
_ALL = "ranges"
_RETRY_SECONDS = 30.0


class RangeAllocator:
    """Gives a free range to each node that has a tunnel address and none yet."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        self.runner = Runner("node-ipam", self.sync, context.clock)
        self.runner.watch(context.informers.informer(NODES), lambda node: [_ALL] if _is_waiting(node) else [])

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, _key: str) -> Result | None:
        nodes = (await self._client.list(NODES))["items"]  # a cache may not know the range that was given last
        self.runner.pace(_ALL, len(nodes))
        taken = {_range(node) for node in nodes}
        free = (one for one in RANGES if one not in taken)
        for node in filter(_is_waiting, nodes):
            if (chosen := next(free, None)) is None:
                self._recorder.warning(node, "CIDRNotAvailable", f"all {len(RANGES)} pod ranges are in use")
                return Result(after=_RETRY_SECONDS)
            await self._client.patch(NODES, meta.name(node), {"spec": {"podCIDR": chosen, "podCIDRs": [chosen]}})
        return None


class GatewayApprover:
    """Approves a node's request to serve at the first address of a range that it alone has."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        self._requests = context.informers.informer(CERTIFICATESIGNINGREQUESTS)
        self.runner = Runner("gateway-approver", self.sync, context.clock)
        self.runner.watch(self._requests)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        request = self._requests.store.get(key)
        if request is None or request["spec"]["signerName"] != "kubernetes.io/kubelet-serving" or request.get("status"):
            return None
        if is_own_gateway(request["spec"], (await self._client.list(NODES))["items"]):
            text = "Auto approving a node's serving certificate for its own gateway."
            status = {"conditions": [conditions.make("Approved", "True", "AutoApproved", text, self._clock.now())]}
            await self._client.update(CERTIFICATESIGNINGREQUESTS, {**request, "status": status}, subresource="approval")
        return None


def is_own_gateway(spec: JSONObject, nodes: list[JSONObject]) -> bool:
    user, wanted = spec.get("username", ""), read_request(spec["request"])
    subject = [one.value for one in wanted.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if subject != [user] or check_kubelet_serving(wanted, set(spec.get("usages") or ())):
        return False
    ranges = {f"system:node:{meta.name(node)}": _range(node) for node in nodes}
    own = ranges.pop(user, "")
    names = list(wanted.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    return own in RANGES and own not in ranges.values() and names == [x509.IPAddress(IPv4Network(own)[1])]


def _range(node: JSONObject) -> str:
    return str((node.get("spec") or {}).get("podCIDR") or "")


def _is_waiting(node: JSONObject) -> bool:
    return bool(meta.annotations(node).get(TUNNEL_ADDRESS)) and not _range(node)

"""Pod CIDRs for every node, as with kube-controller-manager's ``--allocate-node-cidrs``.

Each cluster CIDR is cut into numbered blocks of one size. A block is in use while a cached Node's CIDR overlaps it, so
a deleted Node frees its blocks and a restart needs no repair. Upstream counterpart: pkg/controller/nodeipam/ipam.
"""

from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.kinds.strategies.addresses import parse_cidr
from sextant._systems.kubernetes.controllers.context import Controller, ControllerContext
from sextant._systems.kubernetes.controllers.nodes.ipam import RangeAllocator

_BLOCK_INDEX = "pod-cidr-block"
_RETRY_SECONDS = 10.0


def node_ipam(context: ControllerContext) -> Controller:
    return CIDRAllocator(context) if context.config.node_cidr_mask_sizes else RangeAllocator(context)


class _Blocks:
    """The blocks of one cluster CIDR."""

    def __init__(self, cluster_cidr: str, mask_size: int, excluded: Iterable[str]) -> None:
        self._network, self._mask_size = ip_network(cluster_cidr), mask_size
        self._host_bits = self._network.max_prefixlen - mask_size
        self._count = self._network.num_addresses >> self._host_bits
        self._excluded = [self._numbers(cidr) for cidr in excluded]
        self._next = 0

    def overlapping(self, cidr: str) -> Iterable[str]:
        return map(self._block, self._numbers(cidr))

    def candidates(self) -> Iterator[str]:
        """Yield each block once, continuing from the last call, so that a freed one is not reused at once."""
        for _ in range(self._count):
            number = self._next
            self._next = (number + 1) % self._count
            if not any(number in numbers for numbers in self._excluded):
                yield self._block(number)

    def _block(self, number: int) -> str:
        return f"{self._network[number << self._host_bits]}/{self._mask_size}"

    def _numbers(self, cidr: str) -> range:
        other = parse_cidr(cidr)
        if other is None or other.version != self._network.version:
            return range(0)
        first, last = ((int(other.network[end]) - int(self._network[0])) >> self._host_bits for end in (0, -1))
        return range(max(first, 0), min(last + 1, self._count))


class CIDRAllocator:
    """Gives each Node without a pod CIDR one block of every cluster CIDR."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder, config = context.client, context.recorder, context.config
        self._families = [_Blocks(*sized, config.service_cidrs) for sized in config.node_cidr_mask_sizes.items()]
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._nodes.add_index(_BLOCK_INDEX, self._blocks_of)
        # By node. An offer stands until the cache shows what became of it: a write that failed may have been stored.
        self._offers: dict[str, list[str]] = {}
        self._offered: set[str] = set()
        self.runner = Runner("node-ipam", self.sync, context.clock)
        self.runner.watch(nodes)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        node, offer = self._nodes.get(key), self._offers.pop(key, [])
        self._offered.difference_update(offer)
        if node is None or _pod_cidrs(node) or meta.deletion_timestamp(node):
            return None
        if not offer or not all(map(self._is_free, offer)):
            offer = [next(filter(self._is_free, blocks.candidates()), "") for blocks in self._families]
        if not all(offer):
            self._recorder.warning(node, "CIDRNotAvailable", f"Node {key} status is now: CIDRNotAvailable")
            return Result(after=_RETRY_SECONDS)
        self._offers[key] = offer
        self._offered.update(offer)
        patch = {"metadata": {"uid": meta.uid(node)}, "spec": {"podCIDR": offer[0], "podCIDRs": offer}}
        await self._client.patch(NODES, key, patch)
        return None

    def _is_free(self, block: str) -> bool:
        return block not in self._offered and not self._nodes.count(_BLOCK_INDEX, block)

    def _blocks_of(self, node: JSONObject) -> list[str]:
        return [block for blocks in self._families for cidr in _pod_cidrs(node) for block in blocks.overlapping(cidr)]


def _pod_cidrs(node: JSONObject) -> list[str]:
    spec = node.get("spec") or {}
    return list(filter(None, spec.get("podCIDRs") or [spec.get("podCIDR")]))

"""The TTL controller: tells kubelets how long they may cache Secrets and ConfigMaps, by the size of the cluster.

Upstream counterpart: ``pkg/controller/ttl``.
"""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES
from sextant._systems.kubernetes.controllers.context import ControllerContext

ANNOTATION = "node.alpha.kubernetes.io/ttl"
# The fewest nodes, the most nodes and the seconds of each step. Steps overlap, so that the value does not flap.
_STEPS = ((0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, 2**31, 300))


def ttl_annotation(node_count: int) -> dict[str, str]:
    """Return the annotation that each node has once the cluster has grown to this size."""
    return {ANNOTATION: str(next(seconds for _, most, seconds in _STEPS if node_count <= most))}


class NodeTTLController:
    """Keeps the TTL annotation on every node."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._step = 0
        self.runner = Runner("ttl", self.sync, context.clock)
        self.runner.watch(nodes, self._outdated)

    async def run(self) -> None:
        await self.runner.run()

    def _outdated(self, node: JSONObject) -> Iterable[str]:
        before = self._step
        while len(self._nodes) > _STEPS[self._step][1]:
            self._step += 1
        while len(self._nodes) < _STEPS[self._step][0]:
            self._step -= 1
        if self._step != before:
            return self._nodes.keys()
        return () if self._is_current(node) else (meta.name(node),)

    def _is_current(self, node: JSONObject) -> bool:
        return meta.annotations(node).get(ANNOTATION) == str(_STEPS[self._step][2])

    async def sync(self, key: str) -> Result | None:
        node = self._nodes.get(key)
        if node is not None and not self._is_current(node):
            await self._client.patch(
                NODES, key, {"metadata": {"annotations": {ANNOTATION: str(_STEPS[self._step][2])}}}
            )
        return None

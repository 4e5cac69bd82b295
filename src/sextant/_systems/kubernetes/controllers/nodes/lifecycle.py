"""The node lifecycle controller: detects missed heartbeats, taints nodes and marks their pods not ready."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.informer import EventHandler, last_state
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import LEASES, NODES, PODS
from sextant._shared.kube.client.rest import STRATEGIC_PATCH
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.nodes.health import (
    Heartbeat,
    ready_condition,
    ready_status,
    silent_conditions,
    wanted_taints,
)

LEASE_NAMESPACE = "kube-node-lease"
NODE_INDEX = "node"


def by_node(pod: JSONObject) -> tuple[str, ...]:
    """Index function: the node a pod is on."""
    name = pod["spec"].get("nodeName")
    return (name,) if name else ()


class NodeLifecycleController:
    """Syncs a node when it or its Lease changes, and when its grace period expires."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._config = context.config
        self._recorder = context.recorder
        nodes, pod_informer = context.informers.informer(NODES), context.informers.informer(PODS)
        leases = context.informers.informer(LEASES, LEASE_NAMESPACE)
        self._nodes, self._pods, self._leases = nodes.store, pod_informer.store, leases.store
        self._pods.add_index(NODE_INDEX, by_node)
        self._heartbeats: dict[str, Heartbeat] = {}
        self._readiness: dict[str, str] = {}
        self.runner = Runner("node-lifecycle", self.sync, context.clock, concurrency=context.concurrency("node", 8))
        # Kept as nodes change: to ask all of them for each would make their number count twice.
        self._ready_nodes: set[str] = set()
        self.runner.add_handler(
            nodes,
            EventHandler(
                lambda node, _initial: self._note(node, is_ready=ready_status(node) == "True"),
                lambda _old, new: self._note(new, is_ready=ready_status(new) == "True"),
                lambda deleted: self._note(last_state(deleted), is_ready=False),
            ),
        )
        self.runner.watch(nodes)
        self.runner.watch(leases, lambda lease: (lease["metadata"]["name"],))
        self.runner.watch(pod_informer, by_node, when=self._is_ready_on_silent_node)

    async def run(self) -> None:
        await self.runner.run()

    def _note(self, node: JSONObject, *, is_ready: bool) -> None:
        was_any_ready = bool(self._ready_nodes)
        if is_ready:
            self._ready_nodes.add(node["metadata"]["name"])
        else:
            self._ready_nodes.discard(node["metadata"]["name"])
        if was_any_ready != bool(self._ready_nodes):
            # Evictions stop with the last ready node and resume with the first: that concerns every node's taints.
            self.runner.enqueue_all(self._nodes.keys())

    def _is_ready_on_silent_node(self, _old: JSONObject | None, pod: JSONObject | None) -> bool:
        if pod is None or not pods.is_ready(pod):
            return False
        return pod["spec"].get("nodeName") not in self._ready_nodes

    async def sync(self, name: str) -> Result | None:
        node = self._nodes.get(name)
        if node is None:
            self._heartbeats.pop(name, None)
            self._readiness.pop(name, None)
            return None
        now = self._clock.monotonic()
        heartbeat = self._heartbeats.setdefault(name, Heartbeat(now))
        heartbeat.observe(node, self._leases.get(f"{LEASE_NAMESPACE}/{name}"), now)
        left = heartbeat.seen_at + self._config.node_grace_seconds - now
        if left < 0:
            node = await self._mark_silent(node)
        await self._write_taints(node)
        await self._follow_readiness(name, node)
        # No event tells of silence.
        return None if left < 0 else Result(after=max(left, self._config.node_check_seconds))

    async def _follow_readiness(self, name: str, node: JSONObject) -> None:
        """Mark pods not ready: always on an unresponsive node, and once when a node reports NotReady.

        A responsive node reports its pods itself, so its later reports are not overridden.
        """
        condition = ready_condition(node)
        status = condition["status"] if condition else ""
        if status == "Unknown" or (status == "False" and self._readiness.get(name) == "True"):
            await self._mark_pods(node)
        self._readiness[name] = status

    async def _mark_silent(self, node: JSONObject) -> JSONObject:
        status = node.get("status") or {}
        found = silent_conditions(node, self._clock.now())
        if found == (status.get("conditions") or []):
            return node
        updated = await self._client.update_status(NODES, {**node, "status": {**status, "conditions": found}})
        name = node["metadata"]["name"]
        self._recorder.normal(node, "NodeNotReady", f"Node {name} status is now: NodeNotReady")
        return updated

    async def _write_taints(self, node: JSONObject) -> None:
        ready_others = len(self._ready_nodes) - (node["metadata"]["name"] in self._ready_nodes)
        may_evict = ready_status(node) == "True" or ready_others > 0
        taints = wanted_taints(node, self._clock.now(), may_evict=may_evict)
        if taints == ((node.get("spec") or {}).get("taints") or []):
            return
        metadata = node["metadata"]
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": {"taints": taints or None}}
        await self._client.patch(NODES, metadata["name"], patch)

    async def _mark_pods(self, node: JSONObject) -> None:
        """Mark the node's pods not ready, since the node cannot report that itself."""
        for pod in self._pods.by_index(NODE_INDEX, node["metadata"]["name"]):
            if not pods.is_ready(pod):
                continue
            stamp = rfc3339(self._clock.now())
            condition = {"type": "Ready", "status": "False", "lastTransitionTime": stamp}
            found = conditions.with_condition(pod["status"]["conditions"], condition)
            patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": {"conditions": found}}
            with suppress_status(404):
                await self._client.patch(
                    PODS,
                    pod["metadata"]["name"],
                    patch,
                    pod["metadata"]["namespace"],
                    subresource="status",
                    content_type=STRATEGIC_PATCH,
                )
            self._recorder.warning(pod, "NodeNotReady", "Node is not ready")

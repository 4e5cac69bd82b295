"""Pod garbage collection: deletes terminated, orphaned and unscheduled terminating pods.

Upstream counterpart: ``pkg/controller/podgc``.
"""

import logging

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import STRATEGIC_PATCH, DeleteOptions
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.nodes.health import ready_status
from sextant._systems.kubernetes.controllers.nodes.lifecycle import NODE_INDEX, by_node

logger = logging.getLogger("sextant.controllers.podgc")

type Pods = list[JSONObject]

CHECK_SECONDS = 20.0
QUARANTINE_SECONDS = 40.0
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
_STATE_INDEX = "ending"


class PodGarbageCollector:
    """Checks every few seconds for terminated pods, terminating pods and pods of deleted nodes."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = polling(context.clock)
        self._kept = context.config.terminated_pods_kept
        pod_informer, nodes = context.informers.informer(PODS), context.informers.informer(NODES)
        self._informers = (pod_informer, nodes)
        self._pods, self._nodes = pod_informer.store, nodes.store
        self._pods.add_index(NODE_INDEX, by_node)
        self._pods.add_index(_STATE_INDEX, _by_state)
        self._missing_since: dict[str, float] = {}

    async def run(self) -> None:
        for informer in self._informers:
            await informer.wait_synced()
        async for attempt in every(CHECK_SECONDS, "pod garbage collection", self._clock, logger, first_after=0):
            with attempt:
                await self.collect()

    async def collect(self) -> None:
        """Run one garbage collection pass."""
        if self._pods.count(_STATE_INDEX, "finished") > self._kept:
            for pod in terminated_beyond(self._pods.by_index(_STATE_INDEX, "finished"), self._kept):
                await self._delete(pod, fail=False)
        terminating = self._pods.by_index(_STATE_INDEX, "terminating")
        for pod in [*unscheduled_terminating(terminating), *filter(self._is_out_of_service, terminating)]:
            await self._delete(pod)
        await self._collect_orphans()

    async def _collect_orphans(self) -> None:
        """Delete pods bound to deleted nodes, after a quarantine period and a check with the API server."""
        now = self._clock.monotonic()
        missing = [node for node in self._pods.index_values(NODE_INDEX) if node not in self._nodes]
        self._missing_since = {node: self._missing_since.get(node, now) for node in missing}
        for node, since in self._missing_since.items():
            if now - since < QUARANTINE_SECONDS or await find(self._client, NODES, node):
                continue
            for pod in self._pods.by_index(NODE_INDEX, node):
                await self._delete(pod, "PodGC: node no longer exists")

    def _is_out_of_service(self, pod: JSONObject) -> bool:
        node = self._nodes.get(pod["spec"].get("nodeName", ""))
        if node is None or ready_status(node) == "True":
            return False
        return any(taint["key"] == OUT_OF_SERVICE for taint in (node.get("spec") or {}).get("taints") or ())

    async def _delete(self, pod: JSONObject, why: str = "", *, fail: bool = True) -> None:
        """Force-delete a pod.

        With ``fail``, a pod that has not terminated is first marked Failed, so that its owner counts it. ``why`` is the
        cause to record in its status.
        """
        metadata = pod["metadata"]
        with suppress_status(404):
            if fail and not pods.is_finished(pod):
                await self._mark_failed(pod, why)
            options = DeleteOptions(grace_seconds=0, uid=metadata["uid"])
            await self._client.delete(PODS, metadata["name"], metadata["namespace"], options=options)

    async def _mark_failed(self, pod: JSONObject, why: str) -> None:
        status: JSONObject = {"phase": "Failed"}
        if why:
            fresh = conditions.make("DisruptionTarget", "True", "DeletionByPodGC", why, self._clock.now())
            status["conditions"] = [fresh]
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
        await self._client.patch(
            PODS,
            pod["metadata"]["name"],
            patch,
            pod["metadata"]["namespace"],
            subresource="status",
            content_type=STRATEGIC_PATCH,
        )


def terminated_beyond(found: Pods, kept: int) -> Pods:
    """Return the terminated pods in excess of the threshold ``kept``: evicted ones first, then the oldest."""
    ended = [pod for pod in found if pods.is_finished(pod)]
    excess = len(ended) - kept
    if kept <= 0 or excess <= 0:
        return []
    return sorted(ended, key=_end_order)[:excess]


def unscheduled_terminating(found: Pods) -> Pods:
    """Return the terminating pods that were never scheduled, which no kubelet will finish deleting."""
    return [pod for pod in found if pods.is_terminating(pod) and not pod["spec"].get("nodeName")]


def _by_state(pod: JSONObject) -> list[str]:
    states = {"finished": pods.is_finished(pod), "terminating": pods.is_terminating(pod)}
    return [state for state, holds in states.items() if holds]


def _end_order(pod: JSONObject) -> tuple[bool, float, str]:
    is_evicted = (pod.get("status") or {}).get("reason") == "Evicted"
    return (not is_evicted, parse_rfc3339(pod["metadata"]["creationTimestamp"]), pod["metadata"]["name"])

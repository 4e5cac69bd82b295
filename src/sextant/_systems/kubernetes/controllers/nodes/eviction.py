"""Taint eviction: deletes pods that do not tolerate a node's NoExecute taint, or whose toleration expired."""

from collections.abc import Callable, Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of, parse_rfc3339
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.cache.informer import EventHandler, last_state
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import STRATEGIC_PATCH, DeleteOptions
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.nodes.lifecycle import NODE_INDEX, by_node

FOREVER = float("inf")


class TaintEvictionController:
    """Evicts pods for NoExecute taints. Deadlines are recomputed on every sync, so removing a taint cancels them."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._recorder = context.recorder
        nodes, pod_informer = context.informers.informer(NODES), context.informers.informer(PODS)
        self._nodes, self._pods = nodes.store, pod_informer.store
        self._pods.add_index(NODE_INDEX, by_node)
        # When a taint without a time of its own was first met: by the node's UID, then by key and value.
        self._first_seen: dict[str, dict[tuple[str, str], float]] = {}
        self.runner = Runner("taint-eviction", self.sync, context.clock, concurrency=context.concurrency("eviction", 8))
        self.runner.watch(pod_informer, when=lambda _old, new: new is not None and self._is_on_tainted_node(new))
        forgetting = EventHandler(
            on_update=lambda old, new: self._forget_taints(old, kept=no_execute_taints(new)),
            on_delete=lambda deleted: self._forget_taints(last_state(deleted), kept=[]),
        )
        self.runner.add_handler(nodes, forgetting)
        self.runner.watch(nodes, self._keys_on_node, when=_taints_changed)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        pod = self._pods.get(key)
        if pod is None or pod["metadata"].get("deletionTimestamp"):
            return None
        node = self._nodes.get(pod["spec"].get("nodeName", ""))
        if node is None:
            return None
        now = self._clock.now()
        due = eviction_time(
            pod, no_execute_taints(node), lambda taint: max(self._since(node, taint, now), _placed_at(pod))
        )
        if due == FOREVER:
            return None
        if due > now:
            return Result(after=due - now)
        await self._evict(pod)
        return None

    def _is_on_tainted_node(self, pod: JSONObject) -> bool:
        return bool(no_execute_taints(self._nodes.get(pod["spec"].get("nodeName", "")) or {}))

    def _keys_on_node(self, node: JSONObject) -> Iterable[str]:
        return [key_of(pod) for pod in self._pods.by_index(NODE_INDEX, node["metadata"]["name"])]

    def _since(self, node: JSONObject, taint: JSONObject, now: float) -> float:
        if taint.get("timeAdded"):
            return parse_rfc3339(taint["timeAdded"])
        return self._first_seen.setdefault(node["metadata"]["uid"], {}).setdefault(_identity(taint), now)

    def _forget_taints(self, node: JSONObject, kept: list[JSONObject]) -> None:
        seen = self._first_seen.pop(node["metadata"]["uid"], {})
        if left := {identity: seen[identity] for identity in map(_identity, kept) if identity in seen}:
            self._first_seen[node["metadata"]["uid"]] = left

    async def _evict(self, pod: JSONObject) -> None:
        namespace, name = split_key(key_of(pod))
        self._recorder.normal(pod, "TaintManagerEviction", f"Marking for deletion Pod {namespace}/{name}")
        fresh = conditions.make(
            "DisruptionTarget",
            "True",
            "DeletionByTaintManager",
            "Taint manager: deleting due to NoExecute taint",
            self._clock.now(),
        )
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": {"conditions": [fresh]}}
        with suppress_status(404):
            await self._client.patch(PODS, name, patch, namespace, subresource="status", content_type=STRATEGIC_PATCH)
            await self._client.delete(PODS, name, namespace, options=DeleteOptions(uid=pod["metadata"]["uid"]))


def no_execute_taints(node: JSONObject) -> list[JSONObject]:
    return [taint for taint in (node.get("spec") or {}).get("taints") or () if taint["effect"] == "NoExecute"]


def eviction_time(pod: JSONObject, taints: list[JSONObject], since: Callable[[JSONObject], float]) -> float:
    """Return the Unix time at which NoExecute ``taints`` evict the pod: 0 for immediately, ``FOREVER`` for never.

    ``since`` gives the time from which each taint's ``tolerationSeconds`` count. If several tolerations match a taint,
    the shortest applies. With several taints, the earliest time applies.
    """
    due = FOREVER
    for taint in taints:
        tolerating = [toleration for toleration in pod["spec"].get("tolerations") or () if tolerates(toleration, taint)]
        if not tolerating:
            return 0.0
        seconds = [
            toleration["tolerationSeconds"]
            for toleration in tolerating
            if toleration.get("tolerationSeconds") is not None
        ]
        if seconds:
            due = min(due, since(taint) + max(min(seconds), 0))
    return due


def tolerates(toleration: JSONObject, taint: JSONObject) -> bool:
    if toleration.get("effect") and toleration["effect"] != taint["effect"]:
        return False
    if toleration.get("key") and toleration["key"] != taint["key"]:
        return False
    if toleration.get("operator", "Equal") == "Exists":
        return True
    return bool(toleration.get("key")) and toleration.get("value", "") == taint.get("value", "")


def _taints_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    if new is None:
        return False
    return old is None or no_execute_taints(old) != no_execute_taints(new)


def _identity(taint: JSONObject) -> tuple[str, str]:
    return taint["key"], taint.get("value", "")


def _placed_at(pod: JSONObject) -> float:
    """Return when the pod was scheduled. Toleration of an older taint is counted from then."""
    scheduled = conditions.find((pod.get("status") or {}).get("conditions"), "PodScheduled") or {}
    return parse_rfc3339(scheduled.get("lastTransitionTime") or pod["metadata"]["creationTimestamp"])

"""The shell of the daemon set controller."""

from collections.abc import Iterable

from sextant.apimachinery.meta import key_of, labels
from sextant.client.controller.runner import Result, Runner, controller_key
from sextant.client.resources import CONTROLLERREVISIONS, DAEMONSETS, NODES
from sextant.controllers import pods
from sextant.controllers.context import ControllerContext
from sextant.controllers.daemonset.placement import pin, placement
from sextant.controllers.daemonset.planning import next_status, plan
from sextant.controllers.history import HASH_LABEL, History, hash_of
from sextant.controllers.podcontrol import PodControl, pod_of
from sextant.foundation.jsonio import JSONObject

BURST = 250


class DaemonSetController:
    """See the package."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        informers = context.informers
        sets, nodes = informers.informer(DAEMONSETS), informers.informer(NODES)
        revisions = informers.informer(CONTROLLERREVISIONS)
        self._sets, self._nodes = sets.store, nodes.store
        self._history = History(context.client, DAEMONSETS, revisions.store)
        self.runner = Runner("daemonset", self.sync, context.clock, concurrency=context.concurrency("daemonset", 2))
        self._control = PodControl(context, DAEMONSETS, self.runner)
        self.runner.watch(revisions, controller_key(DAEMONSETS.kind))
        self.runner.watch(nodes, self._sets_for_node, when=_node_changed)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        daemon_set = self._sets.get(key)
        if daemon_set is None or daemon_set["metadata"].get("deletionTimestamp"):
            return None
        owned, is_current = await self._control.claim(daemon_set)
        revision = await self._history.current(daemon_set)
        digest = hash_of(revision)
        nodes, now = self._nodes.list(), self._clock.now()
        self.runner.pace(key, len(nodes))
        if is_current:
            step = plan(daemon_set, nodes, owned, digest, now)
            await self._control.delete(daemon_set, step.delete[:BURST])
            await self._control.create(daemon_set, step.create[:BURST], lambda node: _pod_for(daemon_set, node, digest))
        status = next_status(daemon_set, nodes, owned, digest, now)
        if status != {name: value for name, value in (daemon_set.get("status") or {}).items() if name != "conditions"}:
            await self._client.update_status(DAEMONSETS, {**daemon_set, "status": status})
        await self._history.clean_up(daemon_set, {digest, *(labels(pod).get(HASH_LABEL, "") for pod in owned)})
        min_ready = daemon_set["spec"].get("minReadySeconds") or 0
        return Result(after=pods.seconds_to_available(owned, min_ready, now))

    def _sets_for_node(self, node: JSONObject) -> Iterable[str]:
        return [key_of(daemon_set) for daemon_set in self._sets.list() if any(placement(daemon_set, node))]


def _pod_for(daemon_set: JSONObject, node: str, digest: str) -> JSONObject:
    pod = pod_of(daemon_set, DAEMONSETS)
    pod["metadata"].setdefault("labels", {})[HASH_LABEL] = digest
    return {**pod, "spec": pin(pod["spec"], node)}


def _node_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a node's change can matter: heartbeats come often and never do."""
    if old is None or new is None:
        return True
    return labels(old) != labels(new) or (old.get("spec") or {}).get("taints") != (new.get("spec") or {}).get("taints")

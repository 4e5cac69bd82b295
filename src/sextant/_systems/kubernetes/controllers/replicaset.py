"""The ReplicaSet and ReplicationController controllers, which keep the desired number of pods running."""

from collections import Counter
from typing import ClassVar

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import Selector
from sextant._shared.kube.apimachinery.meta import controller_of, labels
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import PODS, REPLICASETS, REPLICATIONCONTROLLERS, ResourceType
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.ownership import (
    CONTROLLER_INDEX,
    by_controller,
)
from sextant._systems.kubernetes.controllers.podcontrol import PodControl, pod_of
from sextant._systems.kubernetes.controllers.selectors import selector_of

type Objects = list[JSONObject]

BURST = 500


class ReplicaSetController:
    """Reconciles ReplicaSets: creates and deletes pods to match ``spec.replicas``, and updates the status."""

    owners: ClassVar[ResourceType] = REPLICASETS

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._sets = context.informers.informer(self.owners).store
        self._pods = context.informers.informer(PODS).store
        self._sets.add_index(CONTROLLER_INDEX, by_controller)
        name = self.owners.kind.lower()
        self.runner = Runner(name, self.sync, context.clock, concurrency=context.concurrency(name))
        self._control = PodControl(context, self.owners, self.runner)

    async def run(self) -> None:
        await self.runner.run()

    def selector(self, replica_set: JSONObject) -> Selector:
        return selector_of({**replica_set, "kind": self.owners.kind})

    async def sync(self, key: str) -> Result | None:
        replica_set = self._sets.get(key)
        if replica_set is None:
            return None
        owned, is_current = await self._control.claim(replica_set, pods.is_active)
        self.runner.pace(key, len(owned))
        if is_current and not replica_set["metadata"].get("deletionTimestamp"):
            try:
                await self._manage(replica_set, owned)
            except Exception as failure:
                await self._write_status(replica_set, owned, failure)
                raise
        await self._write_status(replica_set, owned, None)
        min_ready = replica_set["spec"].get("minReadySeconds") or 0
        return Result(after=pods.seconds_to_available(owned, min_ready, self._clock.now()))

    async def _manage(self, replica_set: JSONObject, owned: Objects) -> None:
        missing = replica_set["spec"].get("replicas", 1) - len(owned)
        if missing > 0:
            await self._control.create(
                replica_set, range(min(missing, BURST)), lambda _: pod_of(replica_set, self.owners)
            )
        elif missing < 0:
            ranked = pods.rank_for_deletion(owned, self._per_node(replica_set), self._clock.now())
            await self._control.delete(replica_set, ranked[: min(-missing, BURST)])

    def _per_node(self, replica_set: JSONObject) -> Counter[str]:
        """Count active pods per node across all ReplicaSets of the same owner, so that a rollout spreads evenly."""
        owner = controller_of(replica_set)
        related = self._sets.by_index(CONTROLLER_INDEX, owner["uid"]) if owner else [replica_set]
        return Counter(
            pod["spec"].get("nodeName", "")
            for replica_set in related
            for pod in self._pods.by_index(CONTROLLER_INDEX, replica_set["metadata"]["uid"])
            if pods.is_active(pod)
        )

    def _count_terminating(self, replica_set: JSONObject) -> int:
        controlled = self._pods.by_index(CONTROLLER_INDEX, replica_set["metadata"]["uid"])
        terminating = (pod for pod in controlled if pods.is_terminating(pod) and not pods.is_finished(pod))
        selector = self.selector(replica_set)
        return sum(selector.matches(labels(pod)) for pod in terminating)

    async def _write_status(self, replica_set: JSONObject, owned: Objects, failure: Exception | None) -> None:
        status = next_status(replica_set, owned, failure, self._clock.now())
        if self.owners is REPLICASETS:  # a ReplicationController has no such field
            status["terminatingReplicas"] = self._count_terminating(replica_set)
        if status != (replica_set.get("status") or {}):
            await self._client.update_status(self.owners, {**replica_set, "status": status})


def next_status(replica_set: JSONObject, owned: Objects, failure: Exception | None, now: float) -> JSONObject:
    """Compute a ReplicaSet's status from its pods (``owned``).

    ``failure`` is the error from creating or deleting pods, if any, for the ReplicaFailure condition.
    """
    spec = replica_set["spec"]
    template_labels = (spec["template"].get("metadata") or {}).get("labels") or {}
    min_ready = spec.get("minReadySeconds") or 0
    old = replica_set.get("status") or {}
    counts = {
        "fullyLabeledReplicas": sum(template_labels.items() <= labels(pod).items() for pod in owned),
        "readyReplicas": sum(pods.is_ready(pod) for pod in owned),
        "availableReplicas": sum(pods.is_available(pod, min_ready, now) for pod in owned),
    }
    status: JSONObject = {"replicas": len(owned), **{key: count for key, count in counts.items() if count}}
    status["observedGeneration"] = replica_set["metadata"].get("generation", 0)
    found = _failure_conditions(old.get("conditions"), failure, len(owned) - spec.get("replicas", 1), now)
    return status | ({"conditions": found} if found else {})


def _failure_conditions(old: Objects | None, failure: Exception | None, difference: int, now: float) -> Objects:
    if failure is None:
        return conditions.without(old, "ReplicaFailure")
    if conditions.is_true(old, "ReplicaFailure"):
        # The first failure stays: its text names a pod, a new one each time, and every write would come back as work.
        return list(old or ())
    reason = "FailedCreate" if difference < 0 else "FailedDelete"
    return conditions.with_condition(old, conditions.make("ReplicaFailure", "True", reason, str(failure), now))


class ReplicationControllerController(ReplicaSetController):
    """The ReplicaSet controller adapted to ReplicationControllers, whose selector is a plain label map."""

    owners = REPLICATIONCONTROLLERS

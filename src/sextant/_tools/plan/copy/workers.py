"""The controllers and the scheduler of the copy.

They take the source's work as done: an object is reconciled only if it was visibly unfinished, or once something that
concerns it changes. Controllers that act on the passing of time alone, such as that of CronJobs, do not run.
"""

import math
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.controllers.context import Controller, ControllerContext, ControllersConfig
from sextant._systems.kubernetes.controllers.garbage.controller import GarbageCollector
from sextant._systems.kubernetes.controllers.manager import Constructor
from sextant._systems.kubernetes.controllers.nodes.health import ready_status
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.plan.copy import openshift, stand_ins
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.devices import can_allocate
from sextant._tools.plan.copy.kubelets import Kubelets
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.nodes.fargate import FargateScheduler, is_fargate
from sextant._tools.plan.copy.nodes.fleet import Fleet
from sextant._tools.plan.copy.shortcuts import DirectClient, QuietRecorder, SlicesOfServices
from sextant._tools.plan.copy.unfinished import unfinished_keys
from sextant._tools.plan.model import PlanError, Snapshot
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.settling import NotSettledError, wait_idle
from sextant._tools.simulation.workers import Workers

if TYPE_CHECKING:
    from sextant._systems.kubernetes.scheduler.explain import verdicts
    from sextant._tools.plan.copy.nodes import autoscaler
else:
    autoscaler = DeferredModule("sextant._tools.plan.copy.nodes.autoscaler")
    verdicts = DeferredModule("sextant._systems.kubernetes.scheduler.explain.verdicts")

_WORKLOADS = {
    "deployment": resources.DEPLOYMENTS,
    "replicaset": resources.REPLICASETS,
    "replicationcontroller": resources.REPLICATIONCONTROLLERS,
    "statefulset": resources.STATEFULSETS,
    "daemonset": resources.DAEMONSETS,
}
_AWAITED = (*_WORKLOADS, "job", "node-lifecycle", "taint-eviction", "disruption")
"""The controllers whose timers lead somewhere. Those of the others are brief, or only poll."""
_OTHERS = (
    "endpointslice-mirroring", "ephemeral-volume", "namespace", "persistentvolume-binder",
    "persistentvolume-protection", "persistentvolumeclaim-protection", "pod-garbage-collector", "resourcequota",
    "root-ca-certificate-publisher", "serviceaccount", "serviceaccount-token",
)  # fmt: skip
_BUSY_SECONDS = 600.0


@runtime_checkable
class _HasRunner(Protocol):
    runner: Runner


class CopyWorkers(Workers):
    """The workers of a copy. ``lost_at`` is the monotonic time at which a node was last lost."""

    def __init__(
        self,
        api: CompleteApiServer,
        clock: SimulationClock,
        directory: Path,
        assumptions: Assumptions,
        mirror: Mirror,
        scheduler: SchedulerConfig,
    ) -> None:
        self.lost_at = -math.inf
        self._assumptions = assumptions
        self._snapshot = assumptions.snapshot
        self._mirror = mirror
        self._directory = directory
        self._registry = api.server.registry
        self._awaited: list[Runner] = []
        config = ControllersConfig(root_ca=_root_ca(self._snapshot), terminated_pods_kept=sys.maxsize)
        has_nodes = self._snapshot.has_seen(NODES)
        super().__init__(
            api,
            clock,
            directory,
            controllers=config,
            scheduler=scheduler if has_nodes else None,
            initial_list=mirror.initial_list,
            adapt_controllers=self._choose_controllers,
            adapt_scheduler_client=partial(DirectClient, registry=self._registry, mirror=mirror),
        )
        self.connected.update(meta.name(node) for node in mirror.objects(NODES) if ready_status(node) != "Unknown")
        client = client_for(self._endpoint, "system:simulated-nodes", ("system:masters",))
        self.fleet = Fleet(client, self._snapshot, mirror, self.connected)
        self._autoscaler = autoscaler.NodeAutoscaler(self.fleet, assumptions, mirror) if has_nodes else None

    async def start(self, host: Host) -> None:
        self._host = host
        await super().start(host)

    async def lose_node(self, name: str) -> None:
        if not self._mirror.has(NODES, "", name):
            raise PlanError(f"there is no node {name!r}")
        self.connected.discard(name)
        self.lost_at = self.clock.monotonic()
        await self._kubelets.stop(name)
        assert self._node_lifecycle is not None, "it always runs"
        self._node_lifecycle.runner.enqueue(name)

    async def wait_idle(self) -> None:
        """Wait until only a request or the passing of time can change the copy."""
        try:
            await wait_idle(self._tasks, self._endpoint, _BUSY_SECONDS)
        except NotSettledError as error:
            raise PlanError(f"the copy does not come to rest: {error}") from error

    async def scale_up(self) -> bool:
        """Let the node autoscalers act on the pending pods. Return whether they have."""
        placer = self._scheduler.placer if self._scheduler else None
        if placer is None or self._autoscaler is None:
            return False
        return await self._autoscaler.act(placer)

    async def _feasible_nodes(self, pod: JSONObject) -> set[str]:
        placer = self._scheduler.placer if self._scheduler else None
        found = (await verdicts.explain(pod, placer)).verdicts if placer else []
        return {verdict.node for verdict in found if not verdict.refused_by}

    def next_due(self) -> float:
        """Return the monotonic time of the next retry, deadline or end of a grace period; infinity if there is none."""
        times = [runner.queue.next_due for runner in self._awaited]
        if self._scheduler:
            times.append(self._scheduler.next_hopeful_attempt())
        return min((due for due in times if due is not None), default=math.inf)

    def _choose_controllers(self, built_in: dict[str, Constructor]) -> dict[str, Constructor]:
        chosen = {name: built_in[f"{name}-controller"] for name in (*_AWAITED, *_OTHERS)}
        if can_allocate(self._snapshot):
            chosen["resourceclaim"] = built_in["resourceclaim-controller"]
        kinds: list[type[stand_ins.StandIn]] = [
            stand_ins.Provisioner,
            stand_ins.Reclaimer,
            stand_ins.LoadBalancer,
            stand_ins.Autoscaler,
        ]
        if not self._snapshot.has_seen(NODES):
            kinds.append(stand_ins.BlindScheduler)
        if openshift.is_openshift(self._snapshot):
            kinds += openshift.ServingCertificates, openshift.CaBundles
        if any(map(is_fargate, self._snapshot.of(NODES))):
            chosen["fargate"] = lambda context: FargateScheduler(context, self._assumptions, self.fleet)
        chosen |= {kind.__name__.lower(): partial(kind, assumptions=self._assumptions) for kind in kinds}
        chosen["garbage-collector"] = partial(_CautiousCollector, snapshot=self._snapshot)
        chosen["endpointslice"] = SlicesOfServices
        chosen["kubelet"] = self._create_kubelets
        return {f"{name}-controller": partial(self._at_rest, name, create) for name, create in chosen.items()}

    def _create_kubelets(self, context: ControllerContext) -> Kubelets:
        self._kubelets = Kubelets(context, self._assumptions, self.connected, self._directory, self._host)
        self._kubelets.feasible_nodes = self._feasible_nodes
        return self._kubelets

    def _at_rest(self, name: str, create: Constructor, context: ControllerContext) -> Controller:
        client = DirectClient(context.client, self._registry, self._mirror)
        controller = create(replace(context, client=client, recorder=QuietRecorder(client, context.recorder)))
        if isinstance(controller, _HasRunner):
            resource = PODS if name == "kubelet" else _WORKLOADS.get(name)
            controller.runner.initial_keys = unfinished_keys(self._snapshot, resource) if resource else ()
            if name in _AWAITED:
                self._awaited.append(controller.runner)
        return controller


def _root_ca(snapshot: Snapshot) -> str:
    published = (obj for obj in snapshot.of(resources.CONFIGMAPS) if meta.name(obj) == "kube-root-ca.crt")
    return str(next(published, {}).get("data", {}).get("ca.crt", "unknown"))


class _CautiousCollector(GarbageCollector):
    """A garbage collector for which the owners that are missing from the snapshot exist."""

    def __init__(self, context: ControllerContext, snapshot: Snapshot) -> None:
        objects = [obj for found in (*snapshot.objects.values(), snapshot.other_pods or ()) for obj in found]
        self._owners = {owner["uid"] for obj in objects for owner in meta.owner_references(obj)}
        super().__init__(context, assumed_owners=self._owners.difference(map(meta.uid, objects)))

    async def attempt_to_delete(self, uid: str) -> Result | None:
        node = self._graph.get(uid)
        if uid in self._owners and node is not None and node.is_virtual:
            return None  # it is unseen, or its monitor is about to report it
        return await super().attempt_to_delete(uid)

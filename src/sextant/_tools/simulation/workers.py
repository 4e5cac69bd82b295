"""The controllers, the scheduler and the simulated nodes of an in-process API server, and the control of their time."""

from collections.abc import Callable, Collection, Coroutine, Sequence
from dataclasses import dataclass
from logging import Logger, getLogger
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Component, Host, Status
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.kube.client.controller.runner import Result
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.rest import InitialList, RestClient
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS
from sextant._systems.kubernetes.controllers.context import ControllerContext, ControllersConfig
from sextant._systems.kubernetes.controllers.factory import manager_on
from sextant._systems.kubernetes.controllers.manager import Constructor, chosen
from sextant._systems.kubernetes.controllers.namespaces.controller import LONGEST_WAIT_SECONDS, NamespaceController
from sextant._systems.kubernetes.controllers.nodes.lifecycle import NodeLifecycleController
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.kubelet import SimulatedKubelet
from sextant._tools.simulation.node_pool import NodePool
from sextant._tools.simulation.nodes import NodeSpec
from sextant._tools.simulation.outcomes import PodRule
from sextant._tools.simulation.settling import SETTLE_SECONDS, wait_idle
from sextant._tools.simulation.system_pods import check_system_pods, create_system_pods
from sextant._tools.simulation.time_control import MAX_ADVANCE_SECONDS, TimeControl

if TYPE_CHECKING:
    from sextant._systems.kubernetes.controllers.autoscaling import metricsapi
    from sextant._systems.kubernetes.scheduler import server as scheduler_server
else:
    metricsapi = DeferredModule("sextant._systems.kubernetes.controllers.autoscaling.metricsapi")
    scheduler_server = DeferredModule("sextant._systems.kubernetes.scheduler.server")

__all__ = ["MAX_ADVANCE_SECONDS", "Workers"]


class Workers(TimeControl):
    """A component that adds controllers, a scheduler and simulated nodes to a running API server.

    The server must use ``clock.wall``. ``directory`` gets the pods' logs. A configuration of None leaves its part out.
    With ``ignore_other_nodes``, the node lifecycle controller leaves alone the Nodes that are not simulated.
    """

    def __init__(
        self,
        api: CompleteApiServer,
        clock: SimulationClock,
        directory: Path,
        *,
        controllers: ControllersConfig | None,
        scheduler: SchedulerConfig | None,
        nodes: Sequence[NodeSpec] = (),
        pod_rules: Sequence[PodRule] = (),
        ignore_other_nodes: bool = False,
        system_pods: bool = False,
        initial_list: InitialList | None = None,
        adapt_controllers: Callable[[dict[str, Constructor]], dict[str, Constructor]] = dict,
        adapt_scheduler_client: Callable[[RestClient], RestClient] = lambda client: client,
    ) -> None:
        super().__init__(api, clock, initial_list)
        if system_pods:
            check_system_pods(len(nodes), chosen(controllers.controllers, CONTROLLERS) if controllers else ())
        self._control_plane_node = nodes[0].name if system_pods else None
        self._api = api
        endpoint = self._endpoint
        families = tuple(api.server.config.service_ranges.by_family())
        self._pool = NodePool(endpoint, api.server.dialer, directory, nodes, pod_rules, ip_families=families)
        self._pool.kubelet_version = api.server.config.profile.git_version
        self.connected = self._pool.connected
        self.presumed_successes = self._pool.presumed_successes
        self._monitored = {node.name for node in nodes} if ignore_other_nodes else None
        self._has_nodes = bool(nodes)
        self._node_lifecycle: NodeLifecycleController | None = None
        self._namespaces: NamespaceController | None = None
        self._components: dict[str, Component] = {"node": self._pool}
        if controllers is not None:
            constructors = adapt_controllers(self._constructors())
            self._components["controllers"] = manager_on(endpoint, controllers, built_in=constructors)
        self._scheduler: scheduler_server.Scheduler | None = None
        if scheduler is not None:
            client = adapt_scheduler_client(client_for(endpoint, "system:kube-scheduler"))
            self._scheduler = self._components["scheduler"] = scheduler_server.Scheduler(client, scheduler)
            endpoint.other_calls = self._extender_calls

    def use_kubelets(self, create: Callable[..., SimulatedKubelet]) -> None:
        """Before the start, replace the constructor of the nodes' kubelets."""
        self._pool.create_kubelet = create

    async def start(self, host: Host) -> None:
        await super().start(host)
        for name, component in self._components.items():
            self._stack.push_async_callback(component.stop)
            clock = self.clock.wall if component is self._pool else self.clock  # it serves logs to outside clients
            await component.start(_WorkerHost(host, clock, getLogger(f"sextant.{name}")))
        if self._has_nodes:
            host.spawn(self._serve_usage(host), name="resource metrics")
            # new nodes are tainted as not ready until the lifecycle controller has seen them
            await wait_idle(self._tasks, self._endpoint, SETTLE_SECONDS)
        if self._control_plane_node:
            await create_system_pods(
                client_for(self._endpoint, "system:simulated-nodes", ("system:masters",)), self._control_plane_node
            )
            await self.settle()

    async def _serve_usage(self, host: Host) -> None:
        """Add the resource metrics API once a rule or a pod declares usage."""
        await self._pool.has_usage.wait()
        metrics = metricsapi.ResourceMetrics(self._api, self._pool.usage())
        self._stack.push_async_callback(metrics.stop)
        await metrics.start(host)

    async def lose_node(self, name: str) -> None:
        """Cut a node off, as a network partition does: its containers keep running, and it reports nothing."""
        async with self._controlling:
            await self._pool.lose(name)
            if self._node_lifecycle is not None:
                self._node_lifecycle.runner.enqueue_all([name])

    async def restore_node(self, name: str) -> None:
        """Reconnect a lost node, or register a deleted one again."""
        async with self._controlling:
            await self._pool.restore(name)

    async def _catch_up(self) -> None:
        await self._pool.renew_leases()

    def _is_pausing(self, skipped: float) -> bool:
        """Whether some work goes on after a brief pause. A terminating namespace gets one more round."""
        if self._namespaces is not None and self._namespaces.runner.queue.waiting and skipped < LONGEST_WAIT_SECONDS:
            return True
        return self.clock.has_brief_timer or (self._scheduler is not None and self._scheduler.is_backing_off)

    def _extender_calls(self) -> list[str]:
        """An extender is the only thing for which the scheduler waits while pods are in its active queue."""
        placer = self._scheduler.placer if self._scheduler else None
        extenders = placer.extenders if placer else ()
        return [f"a call of the scheduler extender {one.name}" for one in extenders if one.unanswered_calls]

    def _constructors(self) -> dict[str, Constructor]:
        return {
            **CONTROLLERS,
            "node-lifecycle-controller": self._create_node_lifecycle,
            "namespace-controller": self._create_namespaces,
        }

    def _create_namespaces(self, context: ControllerContext) -> NamespaceController:
        self._namespaces = NamespaceController(context)
        return self._namespaces

    def _create_node_lifecycle(self, context: ControllerContext) -> NodeLifecycleController:
        self._node_lifecycle = _SimulatedNodeLifecycle(context, self.connected, self._monitored)
        return self._node_lifecycle


class _SimulatedNodeLifecycle(NodeLifecycleController):
    """Starts a node's grace period only when it is lost, so that skipped time needs no heartbeats."""

    def __init__(self, context: ControllerContext, connected: Collection[str], monitored: set[str] | None) -> None:
        super().__init__(context)
        self._connected, self._monitored = connected, monitored

    async def sync(self, name: str) -> Result | None:
        if self._monitored is not None and name not in self._monitored:
            return None
        if name not in self._connected:
            return await super().sync(name)
        self._heartbeats.pop(name, None)
        await super().sync(name)
        self._heartbeats.pop(name, None)
        return None


@dataclass(frozen=True, slots=True)
class _WorkerHost:
    """A Host with another clock and logger."""

    parent: Host
    clock: Clock
    logger: Logger

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        self.parent.spawn(coro, name=name)

    def report(self, status: Status, reason: str = "") -> None:
        self.parent.report(status, reason)

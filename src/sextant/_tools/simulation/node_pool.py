"""All simulated nodes of a cluster: their registration, their heartbeats, and one watch that feeds every kubelet."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.clock import real_time
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMES, PODS, SERVICES, STORAGECLASSES
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.kinds.bootstrap import storage_classes
from sextant._shared.kube.kinds.ip_families import IPV4
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.controllers.nodes.ttl import ttl_annotation
from sextant._systems.kubernetes.node.machine.registration import KUBELET_VERSION, RENEW_SECONDS, healthy_conditions
from sextant._tools.simulation.ip_families import IPV6_NETWORK
from sextant._tools.simulation.kubelet import SimulatedKubelet
from sextant._tools.simulation.nodes import NodeSpec, UnknownNodeError, check_nodes
from sextant._tools.simulation.outcomes import PodRule, annotates_usage
from sextant._tools.simulation.registration import NODE_NETWORK, POD_NETWORK, node_info, simulated_node

if TYPE_CHECKING:
    from sextant._tools.simulation import usage as usage_module
else:
    usage_module = DeferredModule("sextant._tools.simulation.usage")

_CONCURRENT_REQUESTS = 32

logger = logging.getLogger("sextant.simulation")


class NodePool:
    """The component that runs the simulated nodes. ``connected`` holds the names of those that are not lost."""

    def __init__(
        self,
        endpoint: ApiEndpoint,
        hosts: Dialer,
        directory: Path,
        nodes: Sequence[NodeSpec],
        rules: Sequence[PodRule],
        ip_families: Sequence[str] = (IPV4,),
    ) -> None:
        check_nodes(nodes)
        self._ip_families = ip_families
        self.connected: set[str] = set()
        self.kubelet_version = KUBELET_VERSION
        self.create_kubelet: Callable[..., SimulatedKubelet] = SimulatedKubelet
        self.has_usage = asyncio.Event()
        """Set once a rule or a pod declares usage."""
        if any(rule.usage() for rule in rules):
            self.has_usage.set()
        self._endpoint, self._hosts, self._directory, self._rules = endpoint, hosts, directory, rules
        self._specs = {node.name: node for node in nodes}
        # A kubelet may not give its Node every label, nor watch other nodes' pods.
        self._admin = client_for(endpoint, "system:simulated-nodes", ("system:masters",), user_agent="kubelet")
        self._informers = InformerFactory(self._admin, sharing=(NODES, PODS))
        self._kubelets: dict[str, SimulatedKubelet] = {}
        self._requests = asyncio.Semaphore(_CONCURRENT_REQUESTS)

    async def start(self, host: Host) -> None:
        if not self._specs:
            return
        self._hosts.networks += [NODE_NETWORK, POD_NETWORK, IPV6_NETWORK]
        if not (await self._admin.list(STORAGECLASSES))["items"]:
            for storage_class in storage_classes():
                await self._admin.create(STORAGECLASSES, storage_class)
        for index, name in enumerate(self._specs):
            client = client_for(self._endpoint, f"system:node:{name}", ("system:nodes",), user_agent="kubelet")
            info = node_info(name, index, self._directory)
            self._kubelets[name] = self.create_kubelet(client, info, self._informers, self._rules, host)
            self._kubelets[name].runtime.ip_families = self._ip_families
        async with asyncio.TaskGroup() as group:
            for name in self._specs:
                group.create_task(self._connect(name))
        pods, volumes, *_ = map(self._informers.informer, (PODS, PERSISTENTVOLUMES, NODES, SERVICES))
        host.spawn(self._informers.run(), name="informers")
        await self._informers.wait_synced()
        pods.add_handler(EventHandler(lambda pod, _: self._pod_changed(pod, pod), self._pod_changed, self._pod_deleted))
        volumes.add_handler(EventHandler(lambda volume, _: self._volume_added(volume)))
        host.spawn(self._keep_leases(), name="leases")

    async def stop(self) -> None:
        self.connected.clear()
        for kubelet in self._kubelets.values():
            await kubelet.stop()
            await kubelet.runtime.stop()

    async def lose(self, name: str) -> None:
        """Stop a node's kubelet and heartbeats. Idempotent."""
        kubelet = self._kubelet(name)
        self.connected.discard(name)
        self._hosts.kubelets.pop(name, None)
        await kubelet.stop()

    async def restore(self, name: str) -> None:
        """Restart a node's kubelet, and register the Node again if it was deleted."""
        await self.lose(name)
        await self._connect(name)
        pods = self._informers.informer(PODS).lister.list()
        self._kubelets[name].resume([pod for pod in pods if pod["spec"].get("nodeName") == name])
        for volume in self._informers.informer(PERSISTENTVOLUMES).lister.list():
            self._volume_added(volume)

    async def renew_leases(self) -> None:
        """Renew the Lease of every connected node whose Node exists."""
        async with asyncio.TaskGroup() as group:
            for name in self.connected & self._kubelets.keys():
                if self._informers.informer(NODES).lister.get(name):
                    group.create_task(self._renew_lease(name))

    def presumed_successes(self) -> list[str]:
        """Describe the containers of Jobs and Helm hooks that have succeeded only because they are simulated."""
        found = {name: pod for kubelet in self._kubelets.values() for name, pod in kubelet.runtime.presumed.items()}
        return sorted(f"container {name} of pod {pod}" for name, pod in found.items())

    def usage(self) -> usage_module.SimulatedUsage:
        return usage_module.SimulatedUsage(self._informers, self.connected, self._rules, self._admin.clock)

    def _kubelet(self, name: str) -> SimulatedKubelet:
        if name not in self._kubelets:
            names = ", ".join(list(self._kubelets)[:10]) + (", ..." if len(self._kubelets) > 10 else "")
            raise UnknownNodeError(f"there is no simulated node {name!r} (nodes: {names or 'none'})")
        return self._kubelets[name]

    async def _connect(self, name: str) -> None:
        kubelet = self._kubelets[name]
        registration = kubelet.registration
        async with self._requests:
            try:
                node = simulated_node(
                    self._specs[name], registration.facts, self._admin.clock.now(), ip_families=self._ip_families
                )
                node["metadata"]["annotations"] |= ttl_annotation(len(self._specs))  # saves a write for each node
                node["status"]["nodeInfo"]["kubeletVersion"] = self.kubelet_version
                registration.node = await self._admin.create(NODES, node)
            except StatusError as error:
                if not is_already_exists(error):
                    raise
                await registration.write_status({"conditions": healthy_conditions()})
            await registration.renew_lease()
        self._hosts.kubelets[name] = InProcessTransport(kubelet.handle)
        self.connected.add(name)

    async def _keep_leases(self) -> None:
        async for attempt in every(RENEW_SECONDS, "simulated node leases", real_time(self._admin.clock), logger):
            with attempt:
                await self.renew_leases()

    async def _renew_lease(self, name: str) -> None:
        try:
            async with self._requests:
                await self._kubelets[name].registration.renew_lease()
        except StatusError as error:
            logger.warning("the lease of node %s was not renewed: %s", name, error)

    def _connected_kubelet(self, name: str) -> SimulatedKubelet | None:
        return self._kubelets.get(name) if name in self.connected else None

    def _pod_changed(self, old: JSONObject, new: JSONObject) -> None:
        if annotates_usage(new):
            self.has_usage.set()
        if meta.uid(old) != meta.uid(new):
            self._pod_deleted(old)
        if kubelet := self._connected_kubelet(new["spec"].get("nodeName", "")):
            kubelet.sync(new)

    def _pod_deleted(self, deleted: Deleted) -> None:
        pod = last_state(deleted)
        if kubelet := self._connected_kubelet(pod["spec"].get("nodeName", "")):
            kubelet.deleted(pod)

    def _volume_added(self, volume: JSONObject) -> None:
        if kubelet := self._connected_kubelet(meta.annotations(volume).get("volume.kubernetes.io/selected-node", "")):
            kubelet.reclaim_volumes()

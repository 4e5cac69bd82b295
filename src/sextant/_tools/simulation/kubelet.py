"""The kubelet of a simulated node: the node agent's admission, pod workers and status manager on a fake runtime."""

import logging
from collections.abc import Callable, Sequence
from ipaddress import IPv4Network
from pathlib import Path
from urllib.parse import unquote

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import JOBS, NODES, PODS, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.kubernetes.node.cri import POD_UID
from sextant._systems.kubernetes.node.kubeletapi.podlogs import PodLogs
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError
from sextant._systems.kubernetes.node.lifecycle.cgroup import PodCgroups
from sextant._systems.kubernetes.node.lifecycle.pod_workers import PodWorkers
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.lifecycle.status_manager import StatusManager
from sextant._systems.kubernetes.node.lifecycle.userns import UserNamespaces
from sextant._systems.kubernetes.node.machine.registration import NodeInfo, NodeRegistration
from sextant._systems.kubernetes.node.plugins.devices import DeviceManager
from sextant._systems.kubernetes.node.pod.admission import Rejection, admit, forbidden_sysctl
from sextant._systems.kubernetes.node.pod.dns import DNSSettings
from sextant._systems.kubernetes.node.volumes.claims import persistent_directory
from sextant._systems.kubernetes.node.volumes.objects import ObjectStore
from sextant._systems.kubernetes.node.volumes.reclaim import VolumeReclaimer
from sextant._tools.simulation.ip_families import in_families
from sextant._tools.simulation.isolation import SimulatedVolumes, isolated
from sextant._tools.simulation.outcomes import Outcome, PodRule, as_test, is_helm_test, outcome_of
from sextant._tools.simulation.registration import RUNTIME_NAME
from sextant._tools.simulation.runtime import DirectCRIClient, SimulatedImages, SimulatedRuntime

_DNS = DNSSettings("10.96.0.10", "cluster.local")

logger = logging.getLogger("sextant.simulation")


class SimulatedKubelet:
    """Runs the pods of one simulated node. It has no tasks before its first pod, and shares ``informers``."""

    _create_runtime: Callable[..., SimulatedRuntime] = SimulatedRuntime

    def __init__(
        self, client: RestClient, info: NodeInfo, informers: InformerFactory, rules: Sequence[PodRule], host: Host
    ) -> None:
        self.registration = NodeRegistration(client, client.clock, info)
        self.runtime = self._create_runtime(client.clock, IPv4Network(info.pod_cidr), self._outcome)
        self.runtime.subscribe(self._container_changed)
        self._client, self._info, self._informers, self._rules = client, info, informers, rules
        self._cri = DirectCRIClient(self.runtime)
        self._images = SimulatedImages(self._cri, client.clock, self._outcome)
        self._events = EventRecorder(client, "kubelet", host=info.name)
        self._logs = PodLogs(self._cri, _log_root(info), host)
        self._tasks = TaskSet(lambda error: logger.error("a task of node %s failed", info.name, exc_info=error))
        self._running: PodWorkers | None = None
        self._left_running: list[JSONObject] = []
        self._is_reclaiming = False
        self._helm_tests: set[str] = set()

    def sync(self, pod: JSONObject) -> None:
        """Start or update a pod that is bound to this node."""
        try:
            outcome_of(pod, pod["spec"]["containers"][0]["name"], ())
        except ValueError as error:
            self._events.warning({**pod, "apiVersion": "v1", "kind": "Pod"}, "InvalidAnnotation", str(error))
        self._workers().sync(self._isolated(pod))

    def deleted(self, pod: JSONObject) -> None:
        self._helm_tests.discard(meta.uid(pod))
        self._workers().deleted(self._isolated(pod))

    def reclaim_volumes(self) -> None:
        """From now on, delete this node's provisioned volumes when they are released. Idempotent."""
        if not self._is_reclaiming:
            self._is_reclaiming = True
            reclaimer = VolumeReclaimer(self._client, self._info.name, persistent_directory(self._info.data_dir))
            self._tasks.spawn(reclaimer.run(), name="volume reclaimer")

    async def stop(self) -> None:
        """Stop the kubelet. Its containers keep running."""
        await self._tasks.cancel()
        await self._images.stop()
        if self._running is not None:
            self._left_running = [worker.pod for worker in self._running.values()]
        self._running, self._is_reclaiming = None, False

    def resume(self, pods: Sequence[JSONObject]) -> None:
        """Adopt the containers of ``pods`` after a stop, and terminate those of pods that were deleted meanwhile."""
        uids = set(map(meta.uid, pods))
        for pod in self._left_running:
            if meta.uid(pod) not in uids:
                self._workers().terminate_orphan(pod)
        self._left_running = []
        for pod in pods:
            self.sync(pod)

    async def handle(self, request: Request) -> Reply:
        """Serve the kubelet API, of which a simulated node has only logs."""
        try:
            return await self._route(request)
        except RequestError as error:
            return Response(error.status, [("content-type", "text/plain")], f"{error}\n".encode())

    async def _route(self, request: Request) -> Reply:
        match [unquote(part) for part in request.path.strip("/").split("/")]:
            case ["containerLogs", namespace, name, container]:
                pod = self._informers.informer(PODS).lister.get(name, namespace)
                if pod is None:
                    raise RequestError(404, f'pod "{name}" not found on node "{self._info.name}"')
                for run in self.runtime.named(container):
                    if run.config["labels"][POD_UID] == meta.uid(pod):
                        self.runtime.write_log(run)  # an empty log is created only when it is read
                return await self._logs.reply(request.query(), pod, container)
        raise RequestError(400, f'node "{self._info.name}" is simulated: it runs no processes and serves only logs')

    def _isolated(self, pod: JSONObject) -> JSONObject:
        return isolated(pod, self._rules)

    def _workers(self) -> PodWorkers:
        if self._running is None:
            services = self._pod_services()
            self._tasks.spawn(services.events.run(), name=f"{self._info.name}.events")
            self._tasks.spawn(services.statuses.run(), name=f"{self._info.name}.statuses")
            self._running = PodWorkers(services, self._tasks.spawn, self._informers.informer(PODS).lister.get)
        return self._running

    def _pod_services(self) -> PodServices:
        client, directory = self._client, self._info.data_dir
        host_ip, *other_host_ips = in_families(self._info.address, self.runtime.ip_families)
        return PodServices(
            client=client,
            cri=self._cri,
            clock=client.clock,
            events=self._events,
            volumes=SimulatedVolumes(directory / "pods"),
            images=self._images,
            objects=ObjectStore(client, client.clock),
            statuses=StatusManager(client, client.clock),
            cgroups=PodCgroups(None),
            dns_settings=lambda: _DNS,
            log_root=_log_root(self._info),
            host_ip=host_ip,
            other_host_ips=tuple(other_host_ips),
            memory_capacity=max(Quantity.parse(self._node()["status"]["capacity"]["memory"]).value(), 1),
            node=self._node,
            services=self._informers.informer(SERVICES).lister.list,
            admit=self._admit,
            neighbours=lambda pod: self._workers().neighbours(pod),
            isolate=_no_network_policy,
            devices=DeviceManager(directory / "device-plugins", lambda _uid: False, lambda: None),
            users=UserNamespaces(directory / "pods"),
            seccomp_root=directory / "seccomp",
            runtime_name=RUNTIME_NAME,
            is_simulated=True,
            runs_programs=lambda _pod: False,
        )

    def _node(self) -> JSONObject:
        return self._informers.informer(NODES).lister.get(self._info.name) or self.registration.node

    async def _admit(self, pod: JSONObject) -> Rejection | None:
        if await self._runs_helm_test(pod):
            self._helm_tests.add(meta.uid(pod))
        return forbidden_sysctl(pod, ()) or admit(pod, self._workers().neighbours(pod), self._node())

    async def _runs_helm_test(self, pod: JSONObject) -> bool:
        owner = meta.controller_of(pod)
        if owner is None or owner["kind"] != "Job":
            return is_helm_test(pod)
        job = await find(self._informers.client, JOBS, owner["name"], meta.namespace(pod))  # a node may not read Jobs
        return is_helm_test(job or pod)

    def _outcome(self, uid: str, container: str) -> Outcome:
        outcome = outcome_of(self._workers()[uid].pod, container, self._rules)
        return as_test(outcome) if uid in self._helm_tests else outcome

    def _container_changed(self, event: JSONObject) -> None:
        if self._running is not None:
            self._running.wake(event["podSandboxStatus"]["metadata"]["uid"])


def _log_root(info: NodeInfo) -> Path:
    """On Windows, return the form of path that may exceed 260 characters, and hold a container named "aux"."""
    root = info.data_dir / "logs"
    return Path(rf"\\?\{root}") if root.drive[1:] == ":" else root


async def _no_network_policy(_pod: JSONObject) -> None:
    """Simulated pods send no traffic, so none has to wait for its network policies."""

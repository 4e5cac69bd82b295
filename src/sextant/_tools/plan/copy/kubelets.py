"""The kubelets of the copy. A copied pod keeps its state until it is deleted.

A new one runs on a simulated kubelet. If it is an ordinary replica, it is only started, and then is like a copied one.
"""

import itertools
from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from functools import cached_property
from ipaddress import IPv4Address
from pathlib import Path

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, last_state
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS, SERVICES
from sextant._shared.kube.client.rest import STRATEGIC_PATCH, DeleteOptions
from sextant._shared.kube.kinds.device_claims import has_resource_claims
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.nodes.lifecycle import NODE_INDEX, by_node
from sextant._systems.kubernetes.controllers.volumes.binder import claims_of_pod
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.pod.admission import Rejection, admit, forbidden_sysctl
from sextant._tools.plan.caveats import Caveat, SkippedCheck
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.devices import allocation_gap
from sextant._tools.plan.copy.disks import is_exclusive
from sextant._tools.plan.copy.nodes import fargate
from sextant._tools.plan.copy.quick_start import is_ordinary, running_status
from sextant._tools.plan.copy.ranges import service_ranges
from sextant._tools.plan.copy.shortcuts import QuietRecorder
from sextant._tools.plan.copy.stand_ins import StandIn
from sextant._tools.plan.copy.unfinished import is_starting
from sextant._tools.plan.report import Unchecked
from sextant._tools.simulation.kubelet import SimulatedKubelet
from sextant._tools.simulation.nodes import DEFAULT_CAPACITY
from sextant._tools.simulation.outcomes import ANNOTATION_PREFIX
from sextant._tools.simulation.registration import node_info

_START_SECONDS = 2.0
_STOP_SECONDS = 1.0
_BUILT_IN_FINALIZERS = ("batch.kubernetes.io/job-tracking", "foregroundDeletion", "orphan")
_MAX_REJECTIONS = 3
"""After so many rejected pods, an owner's further ones stay Pending. It would replace them for ever."""
_PODS_PER_KUBELET = 50
"""An assumed node takes any number of pods. Several kubelets share them, as a runtime scans all its pods for each."""
_FIRST_POD_ADDRESS = IPv4Address("250.0.0.0")
"""In a reserved range, so that new pods do not get the addresses of copied ones."""


class _Kubelet(SimulatedKubelet):
    admission: Callable[[JSONObject], Rejection | None]
    recorder: EventRecorder

    async def status_after_start(self, pod: JSONObject) -> JSONObject | None:
        """Return the status of an ordinary pod that starts without trouble, or else None."""
        return await running_status(self._isolated(pod), self._checking_services, self.runtime.allocate_addresses())

    @cached_property
    def _checking_services(self) -> PodServices:
        return replace(self._pod_services(), events=self.recorder)

    async def _admit(self, pod: JSONObject) -> Rejection | None:
        return self.admission(pod)

    def _pod_services(self) -> PodServices:
        """Return the pods' services without routine events and Service variables, which no process would read."""
        return replace(super()._pod_services(), events=QuietRecorder(self._client, self._events), services=list)

    def _node(self) -> JSONObject:
        node = super()._node()
        status = node.get("status") or {}
        return node | {
            "status": status | {key: DEFAULT_CAPACITY | status.get(key, {}) for key in ("capacity", "allocatable")}
        }


class Kubelets(StandIn):
    """Starts and stops the pods of the ``connected`` nodes. A node gets its kubelet with its first new pod."""

    resource = PODS
    reads = (NODES, SERVICES, PERSISTENTVOLUMECLAIMS)
    feasible_nodes: Callable[[JSONObject], Awaitable[set[str]]] | None = None
    """Returns the nodes that the scheduler could have chosen for a pod."""

    def __init__(
        self,
        context: ControllerContext,
        assumptions: Assumptions,
        connected: Collection[str],
        directory: Path,
        host: Host,
    ) -> None:
        super().__init__(context, assumptions)
        self._informers = context.informers
        self._connected = connected
        self._directory = directory
        self._host = host
        copied = [pod for pod in (*self._snapshot.of(PODS), *(self._snapshot.other_pods or ())) if by_node(pod)]
        self._frozen = {meta.uid(pod) for pod in copied if not is_starting(pod, self._snapshot.taken_at)}
        running = (pod["spec"].get("securityContext") or {} for pod in copied if pods.phase(pod) == "Running")
        self._allowed_sysctls = list(
            {sysctl["name"] for security in running for sysctl in security.get("sysctls") or ()}
        )
        self._ip_families = tuple(service_ranges(self._snapshot).by_family())
        self._kubelets: dict[str, list[_Kubelet]] = {}
        self._kubelet_numbers = itertools.count()
        self._starts: Counter[str] = Counter()
        self._recorder = context.recorder
        self._started: dict[str, SimulatedKubelet] = {}
        self._due: dict[str, float] = {}
        self._rejections: Counter[str] = Counter()
        self._stores[PODS].add_index(NODE_INDEX, by_node)
        self._stores[PODS].add_index("claim", claims_of_pod)
        self.runner.add_handler(context.informers.informer(PODS), EventHandler(on_delete=self._deleted))

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            for name in list(self._kubelets):
                await self.stop(name)

    async def stop(self, node: str) -> None:
        for kubelet in self._kubelets.get(node, ()):
            await kubelet.stop()
            await kubelet.runtime.stop()

    async def reconcile(self, pod: JSONObject) -> None:
        node = pod["spec"].get("nodeName")
        uid = meta.uid(pod)
        if node not in self._connected or node not in self._stores[NODES]:
            return
        if pods.is_finished(pod):
            self._release_disks(pod)
        if uid in self._started:
            self._started[uid].sync(self._runnable(pod))
        elif pods.is_terminating(pod):
            if self._has_waited(pod, _STOP_SECONDS):
                await self._terminate(pod)
        elif (
            uid not in self._frozen
            and self._rejections[_owner(pod)] < _MAX_REJECTIONS
            and self._has_waited(pod, _START_SECONDS)
            and await self._can_attach(pod)
        ):
            await self._start(pod)

    async def _start(self, pod: JSONObject) -> None:
        kubelet = self._kubelet_for_new_pod(pod["spec"]["nodeName"])
        self._note_caveats(pod)
        runnable = self._runnable(pod)
        if self._needs_no_worker(pod) and (status := await kubelet.status_after_start(runnable)):
            await self._client.update_status(PODS, pod | {"status": pod["status"] | status})
            self._frozen.add(meta.uid(pod))
        else:
            self._started[meta.uid(pod)] = kubelet
            kubelet.sync(runnable)

    def _needs_no_worker(self, pod: JSONObject) -> bool:
        """Whether a pod can be marked as running without a pod worker.

        It must be ordinary and sure to be admitted, and no policy may judge the statuses on its way.
        """
        is_admitted = _was_scheduled(pod) and not forbidden_sysctl(pod, self._allowed_sysctls)
        return is_admitted and is_ordinary(pod) and not self._assumptions.mirror.has_status_policy

    async def _can_attach(self, pod: JSONObject) -> bool:
        """Whether no other node keeps one of the pod's disks. Where that is up to the scheduler, it is only noted."""
        observations = self._assumptions.observations
        node = pod["spec"]["nodeName"]
        for claim in filter(None, map(self._stores[PERSISTENTVOLUMECLAIMS].get, claims_of_pod(pod))):
            exclusive = is_exclusive(claim, self._snapshot, self._assumptions.mirror)
            if exclusive is False:
                continue
            holders = list(filter(self._holds_disks, self._stores[PODS].by_index("claim", meta.key_of(claim))))
            keeping = {holder["spec"]["nodeName"] for holder in holders if not pods.is_terminating(holder)}
            can_choose = keeping and _was_scheduled(pod)
            feasible = await self.feasible_nodes(pod) if can_choose and self.feasible_nodes else {node}
            conflict = f"another pod keeps the ReadWriteOnce claim {meta.name(claim)}"
            if exclusive is None or not self._snapshot.has_seen(NODES):
                if keeping and feasible != keeping:
                    reason = f"{conflict}, which its new pod may need on a second node"
                    observations.not_checked.append((pod, Unchecked("attaching a disk", reason)))
            elif keeping & feasible:
                if feasible - keeping:
                    observations.notes.append((pod, f"{conflict}: its new pod hangs unless it gets the same node"))
            elif any(holder["spec"]["nodeName"] != node for holder in holders):
                self._recorder.event(
                    pod, "Warning", "FailedAttachVolume", f"Multi-Attach error: {conflict} on its node"
                )
                return False
        return True

    def _holds_disks(self, pod: JSONObject) -> bool:
        is_running = meta.uid(pod) in self._frozen and pods.phase(pod) == "Running"
        return is_running or (meta.uid(pod) in self._started and not pods.is_finished(pod))

    def _release_disks(self, pod: JSONObject) -> None:
        for key in claims_of_pod(pod):
            users = self._stores[PODS].by_index("claim", key)
            self.runner.enqueue_all([meta.key_of(user) for user in users if pods.phase(user) == "Pending"])

    def _has_waited(self, pod: JSONObject, seconds: float) -> bool:
        """Whether ``seconds`` have passed since the first call for this pod. If not, it is reconciled again then."""
        now = self._client.clock.monotonic()
        left = self._due.setdefault(meta.uid(pod), now + seconds) - now
        if left > 0:
            self.runner.enqueue(meta.key_of(pod), left)
        return left <= 0

    async def _terminate(self, pod: JSONObject) -> None:
        name = meta.name(pod)
        namespace = meta.namespace(pod)
        if foreign := [finalizer for finalizer in meta.finalizers(pod) if finalizer not in _BUILT_IN_FINALIZERS]:
            self._assumptions.note(
                Caveat(f"An operator is assumed to remove {', '.join(foreign)} from the pods that stop.")
            )
            patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": foreign}}
            await self._client.patch(PODS, name, patch, namespace, content_type=STRATEGIC_PATCH)
        if meta.finalizers(pod) and not pods.is_finished(pod):
            status = {"phase": "Failed", "conditions": [{"type": "Ready", "status": "False"}]}
            await self._client.patch(
                PODS, name, {"status": status}, namespace, subresource="status", content_type=STRATEGIC_PATCH
            )
        await self._client.delete(PODS, name, namespace, options=DeleteOptions(grace_seconds=0, uid=meta.uid(pod)))

    def _deleted(self, deleted: Deleted) -> None:
        pod = last_state(deleted)
        self._release_disks(pod)
        if meta.uid(pod) in self._started and pod["spec"]["nodeName"] in self._connected:
            self._started[meta.uid(pod)].deleted(pod)

    def _kubelet_for_new_pod(self, node: str) -> _Kubelet:
        kubelets = self._kubelets.setdefault(node, [])
        is_full = self._starts[node] % _PODS_PER_KUBELET == 0 and not self._snapshot.has_seen(NODES)
        self._starts[node] += 1
        if is_full or not kubelets:
            index = next(self._kubelet_numbers)
            info = node_info(f"node-{index}", index, self._directory)
            info = replace(info, name=node, pod_cidr=f"{_FIRST_POD_ADDRESS + (index << 14)}/18")
            kubelet = _Kubelet(self._client, info, self._informers, (), self._host)
            kubelet.runtime.ip_families = self._ip_families
            kubelet.admission = self._admit
            kubelet.recorder = self._recorder
            kubelets.append(kubelet)
        return kubelets[-1]

    def _runnable(self, pod: JSONObject) -> JSONObject:
        """Return the pod without its needs for what the copy lacks. A Helm hook runs to completion."""
        pod = copy(pod)
        for field in ("readinessGates", "os", "runtimeClassName", "imagePullSecrets"):
            pod["spec"].pop(field, None)
        for projected in _certificate_projections(pod):
            projected["sources"] = [source for source in projected["sources"] if "podCertificate" not in source]
        self._assumptions.relax_references(pod["spec"], meta.namespace(pod))
        if "helm.sh/hook" in meta.annotations(pod) and pod["spec"].get("restartPolicy") != "Always":
            pod["metadata"]["annotations"].setdefault(f"{ANNOTATION_PREFIX}run-for", "0")
        return pod

    def _admit(self, pod: JSONObject) -> Rejection | None:
        rejection = forbidden_sysctl(pod, self._allowed_sysctls)
        name = pod["spec"]["nodeName"]
        if rejection:
            self._assumptions.note(Caveat("Nodes are assumed to allow only the unsafe sysctls that running pods use."))
        elif not _was_scheduled(pod) and self._snapshot.has_seen(NODES) and (node := self._stores[NODES].get(name)):
            others = filter(pods.is_active, self._stores[PODS].by_index(NODE_INDEX, name))
            rejection = admit(pod, (other for other in others if meta.uid(other) != meta.uid(pod)), node)
        self._rejections[_owner(pod)] += rejection is not None
        return rejection

    def _note_caveats(self, pod: JSONObject) -> None:
        note = self._assumptions.note
        for gate in pod["spec"].get("readinessGates") or ():
            note(Caveat(f"New pods are assumed to pass the readiness gate {gate['conditionType']}."))
        if _certificate_projections(pod):
            note(Caveat("No signer was run: the certificates that new pods mount are assumed to be issued."))
        if has_resource_claims(pod) and (gap := allocation_gap(self._snapshot)):
            self._assumptions.observations.not_checked.append((pod, Unchecked("devices", gap)))
        if (scheduler := pod["spec"]["schedulerName"]) not in {"default-scheduler", fargate.SCHEDULER}:
            note(SkippedCheck(f"The scheduler {scheduler} was not run: Sextant's placed its pods.", what="scheduling"))
        if not self._snapshot.has_seen(NODES):
            return
        if self._snapshot.other_pods is None:
            note(Caveat("The pods of other namespaces could not be read: nodes may have less room than assumed."))
        if claims_of_pod(pod) and not self._snapshot.has_seen(PERSISTENTVOLUMES):
            note(
                Caveat(
                    "PersistentVolumes could not be read: every node is assumed to reach them.",
                    unread=PERSISTENTVOLUMES,
                )
            )


def _owner(pod: JSONObject) -> str:
    return str((meta.controller_of(pod) or pod["metadata"])["uid"])


def _was_scheduled(pod: JSONObject) -> bool:
    return any(condition["type"] == "PodScheduled" for condition in pod["status"].get("conditions") or ())


def _certificate_projections(pod: JSONObject) -> list[JSONObject]:
    """Return the pod's projected volume sources that include a podCertificate."""
    projections = (volume.get("projected") or {} for volume in pod["spec"].get("volumes") or ())
    return [one for one in projections if any("podCertificate" in source for source in one.get("sources") or ())]

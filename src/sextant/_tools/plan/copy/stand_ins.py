"""Controllers that stand in for what needs the real world: provisioners, load balancers, metrics and unseen nodes."""

from abc import ABC, abstractmethod

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMES, PODS, SERVICES, STORAGECLASSES, ResourceType
from sextant._shared.kube.kinds.defaultclass import names_storage_class, storage_class_of
from sextant._systems.kubernetes.controllers.autoscaling.controller import PERIOD_SECONDS
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.daemonset.placement import target_node
from sextant._systems.kubernetes.controllers.volumes.binder import PROVISIONER, SELECTED_NODE
from sextant._systems.kubernetes.controllers.volumes.provisioner import HOSTNAME, PROVISIONED_BY
from sextant._systems.kubernetes.controllers.volumes.provisioner import NAME as LOCAL_PROVISIONER
from sextant._tools.plan.caveats import Caveat, StandingLimit
from sextant._tools.plan.copy.assumptions import Assumptions

_ZONE = "topology.kubernetes.io/zone"
_LOAD_BALANCER_FINALIZERS = ("service.kubernetes.io/load-balancer-cleanup", "service.k8s.aws/", "gke.networking.io/")


class StandIn(ABC):
    """A controller that reconciles the existing objects of ``resource``, and has caches of those in ``reads``."""

    resource: ResourceType
    reads: tuple[ResourceType, ...] = ()

    def __init__(self, context: ControllerContext, assumptions: Assumptions) -> None:
        self._client = context.client
        self._assumptions = assumptions
        self._snapshot = assumptions.snapshot
        self._stores = {kind: context.informers.informer(kind).store for kind in (self.resource, *self.reads)}
        self.runner = Runner(type(self).__name__, self._sync, context.clock, concurrency=16)
        self.runner.watch(context.informers.informer(self.resource))

    async def run(self) -> None:
        await self.runner.run()

    @abstractmethod
    async def reconcile(self, obj: JSONObject, /) -> None: ...

    async def _sync(self, key: str) -> None:
        if obj := self._stores[self.resource].get(key):
            with suppress_status("NotFound", "AlreadyExists"):
                await self.reconcile(obj)


class Provisioner(StandIn):
    """Provisions a volume for every claim that waits for one, in the topology of the selected node."""

    resource = resources.PERSISTENTVOLUMECLAIMS
    reads = (STORAGECLASSES, PERSISTENTVOLUMES, NODES, resources.CSINODES)

    async def reconcile(self, claim: JSONObject) -> None:
        if meta.deletion_timestamp(claim) or (claim.get("status") or {}).get("phase") == "Bound":
            return
        storage_class = self._stores[STORAGECLASSES].get(storage_class_of(claim))
        if not claim["spec"].get("volumeName") and storage_class and PROVISIONER in meta.annotations(claim):
            text = f"The provisioner {storage_class['provisioner']} is assumed to create new volumes."
            self._assumptions.note(StandingLimit(text))
            volume = volume_for(claim, storage_class)
            if terms := self._topology(claim, storage_class):
                volume["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": terms}}
            await self._client.create(PERSISTENTVOLUMES, volume)
        elif self._is_volume_assumed(claim):
            await self._client.create(PERSISTENTVOLUMES, volume_for(claim, {}))

    def _is_volume_assumed(self, claim: JSONObject) -> bool:
        volume_name = claim["spec"].get("volumeName")
        class_name = storage_class_of(claim)
        if volume_name or (names_storage_class(claim) and not class_name):
            return self._assumptions.assumes(PERSISTENTVOLUMES, "", volume_name or f"for {meta.key_of(claim)}")
        return self._assumptions.assumes(STORAGECLASSES, "", class_name or "(default)")

    def _topology(self, claim: JSONObject, storage_class: JSONObject) -> list[JSONObject]:
        allowed = [term["matchLabelExpressions"] for term in storage_class.get("allowedTopologies") or ()]
        if node := self._stores[NODES].get(meta.annotations(claim).get(SELECTED_NODE, "")):
            labels = meta.labels(node)
            keys = self._topology_keys(storage_class["provisioner"], meta.name(node))
            allowed = [[{"key": key, "values": [labels[key]]} for key in keys if key in labels]]
        return [{"matchExpressions": [entry | {"operator": "In"} for entry in term]} for term in allowed if term]

    def _topology_keys(self, provisioner: str, node: str) -> list[str]:
        """Return the node labels that confine a volume: as for the provisioner's others, or as its driver declares."""
        for volume in self._snapshot.of(PERSISTENTVOLUMES):
            if meta.annotations(volume).get(PROVISIONED_BY) == provisioner:
                terms = volume["spec"].get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms") or [{}]
                return [expression["key"] for expression in terms[0].get("matchExpressions") or ()]
        for driver in (self._stores[resources.CSINODES].get(node) or {}).get("spec", {}).get("drivers") or ():
            if driver["name"] == provisioner:
                return list(driver.get("topologyKeys") or ())
        return [HOSTNAME if provisioner == LOCAL_PROVISIONER else _ZONE]


def volume_for(claim: JSONObject, storage_class: JSONObject) -> JSONObject:
    """Return a CSI volume that satisfies a claim and is reserved for it."""
    spec = claim["spec"] | {"storageClassName": storage_class_of(claim)}
    provisioner = storage_class.get("provisioner", "unknown")
    name = spec.get("volumeName") or f"pvc-{meta.uid(claim)}"
    copied = ("accessModes", "volumeMode", "storageClassName", "volumeAttributesClassName")
    return {
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: provisioner}},
        "spec": {
            **{field: spec[field] for field in copied if spec.get(field)},
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy", "Delete"),
            "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
            "csi": {"driver": "not-csi" if "/" in provisioner else provisioner, "volumeHandle": name},
        },
    }


class Reclaimer(StandIn):
    """Deletes the released volumes whose policy is Delete."""

    resource = PERSISTENTVOLUMES

    async def reconcile(self, volume: JSONObject) -> None:
        is_released = (volume.get("status") or {}).get("phase") == "Released"
        if is_released and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete":
            await self._client.delete(PERSISTENTVOLUMES, meta.name(volume))
            await self._client.patch(PERSISTENTVOLUMES, meta.name(volume), {"metadata": {"finalizers": None}})


class LoadBalancer(StandIn):
    """Gives each LoadBalancer Service an address, and releases a deleted one."""

    resource = SERVICES

    async def reconcile(self, service: JSONObject) -> None:
        has_address = (service.get("status") or {}).get("loadBalancer")
        if meta.deletion_timestamp(service):
            kept = [name for name in meta.finalizers(service) if not name.startswith(_LOAD_BALANCER_FINALIZERS)]
            patch = {"metadata": {"finalizers": kept}}
            await self._client.patch(SERVICES, meta.name(service), patch, meta.namespace(service))
        elif service["spec"].get("type") == "LoadBalancer" and not has_address:
            self._assumptions.note(StandingLimit(f"Service {meta.key_of(service)} is assumed to get a load balancer."))
            status = {"loadBalancer": {"ingress": [{"hostname": "load-balancer.invalid"}]}}
            await self._client.update_status(SERVICES, service | {"status": status})


class Autoscaler(StandIn):
    """Keeps workloads within their autoscalers' bounds, which is all that an autoscaler does without metrics."""

    resource = resources.HORIZONTALPODAUTOSCALERS
    reads = (resources.DEPLOYMENTS, resources.STATEFULSETS)

    def __init__(self, context: ControllerContext, assumptions: Assumptions) -> None:
        super().__init__(context, assumptions)
        for kind in self.reads:
            self.runner.watch(context.informers.informer(kind), self._check_later)

    def _check_later(self, workload: JSONObject) -> list[str]:
        for autoscaler in self._stores[self.resource].by_index("namespace", meta.namespace(workload)):
            if autoscaler["spec"]["scaleTargetRef"]["name"] == meta.name(workload):
                self.runner.enqueue(meta.key_of(autoscaler), PERIOD_SECONDS)
        return []

    async def reconcile(self, autoscaler: JSONObject) -> None:
        spec = autoscaler["spec"]
        namespace = meta.namespace(autoscaler)
        target = spec["scaleTargetRef"]
        rivals = [
            other["spec"]["scaleTargetRef"] for other in self._stores[self.resource].by_index("namespace", namespace)
        ]
        if sum((other["kind"], other["name"]) == (target["kind"], target["name"]) for other in rivals) > 1:
            self._assumptions.note(
                Caveat(f"Several autoscalers compete for {namespace}/{target['name']}: none was run.")
            )
            return
        for kind in self.reads:
            if kind.kind == target["kind"] and (workload := self._stores[kind].get(f"{namespace}/{target['name']}")):
                current = workload["spec"]["replicas"]
                bounded = min(max(current, spec.get("minReplicas", 1)), spec["maxReplicas"])
                if current not in {0, bounded}:
                    patch = {"spec": {"replicas": bounded}}
                    await self._client.patch(kind, target["name"], patch, namespace, subresource="scale")


class BlindScheduler(StandIn):
    """Binds every new pod, for a snapshot without nodes."""

    resource = PODS
    reads = (NODES,)

    async def reconcile(self, pod: JSONObject) -> None:
        if not (pod["spec"].get("nodeName") or pod["spec"].get("schedulingGates") or meta.deletion_timestamp(pod)):
            self._assumptions.note(
                Caveat("Nodes could not be read: every new pod is assumed to fit on one.", unread=NODES)
            )
            target = {"kind": "Node", "name": target_node(pod) or min(self._stores[NODES].keys())}
            binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": meta.name(pod)}, "target": target}
            await self._client.post_subresource(PODS, meta.name(pod), "binding", binding, meta.namespace(pod))

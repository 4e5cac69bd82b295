"""A stand-in for EKS Fargate: a webhook hands a pod to Fargate's scheduler, which gives it a node of its own.

The profiles that select such pods are not in the cluster, so a pod goes where its predecessors ran.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.daemonset.placement import target_node
from sextant._systems.kubernetes.scheduler.requests import pod_requests
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.mutations import workload_name
from sextant._tools.plan.copy.nodes.fleet import Fleet
from sextant._tools.plan.copy.nodes.templates import NodeTemplate
from sextant._tools.plan.copy.stand_ins import StandIn
from sextant._tools.plan.report import Unchecked

SCHEDULER = "fargate-scheduler"
_COMPUTE_TYPE = "eks.amazonaws.com/compute-type"
_LARGEST = {"cpu": 16_000, "memory": 120 << 30, "ephemeral-storage": 175 << 30, "pods": 110}
_NODE = NodeTemplate(
    {_COMPUTE_TYPE: "fargate", "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"},
    [{"key": _COMPUTE_TYPE, "value": "fargate", "effect": "NoSchedule"}],
    _LARGEST,
    _LARGEST,
    {},
)


def is_fargate(node: JSONObject) -> bool:
    return meta.labels(node).get(_COMPUTE_TYPE) == "fargate"


class FargateProfiles(BasePlugin):
    """Selects the pods of workloads that ran on Fargate, and of new workloads beside those."""

    name = "FargateProfiles"

    def __init__(self, assumptions: Assumptions) -> None:
        self._assumptions = assumptions
        pods = assumptions.snapshot.of(PODS)
        nodes = assumptions.snapshot.of(NODES)
        self._namespaces = {meta.namespace(pod) for pod in pods if pod["spec"].get("schedulerName") == SCHEDULER}
        self._has_no_other_nodes = bool(nodes) and all(map(is_fargate, nodes))
        self._schedulers = {
            (meta.namespace(pod), workload_name(pod)): pod["spec"].get("schedulerName")
            for pod in pods
            if meta.namespace(pod) in self._namespaces and meta.controller_of(pod)
        }

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "pods") or target_node(request.subject):
            return
        if request.namespace not in self._namespaces and not self._has_no_other_nodes:
            return
        former = self._schedulers.get((request.namespace, workload_name(request.subject)))
        if former is None and not request.dry_run:
            unchecked = Unchecked("Fargate profiles", "they cannot be read; one is taken to select its pods")
            self._assumptions.observations.not_checked.append((request.subject, unchecked))
        if former in {None, SCHEDULER}:
            request.spec()["schedulerName"] = SCHEDULER


class FargateScheduler(StandIn):
    """Binds each of its pods to a new node, unless Fargate cannot run it."""

    resource = PODS

    def __init__(self, context: ControllerContext, assumptions: Assumptions, fleet: Fleet) -> None:
        super().__init__(context, assumptions)
        self._fleet = fleet
        self._recorder = context.recorder
        self._handled: set[str] = set()

    async def reconcile(self, pod: JSONObject) -> None:
        spec = pod["spec"]
        name = meta.name(pod)
        namespace = meta.namespace(pod)
        is_waiting = not (spec.get("nodeName") or spec.get("schedulingGates") or meta.deletion_timestamp(pod))
        if spec.get("schedulerName") != SCHEDULER or not is_waiting or meta.uid(pod) in self._handled:
            return
        self._handled.add(meta.uid(pod))
        if unsupported := _unsupported(spec):
            message = f"Fargate does not support {', '.join(unsupported)}"
            self._recorder.event(pod, "Warning", "FailedScheduling", message)
            return
        target = {"kind": "Node", "name": await self._fleet.add(_NODE)}
        binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}
        await self._client.post_subresource(PODS, name, "binding", binding, namespace)


def _unsupported(spec: JSONObject) -> list[str]:
    containers = (*spec["containers"], *(spec.get("initContainers") or ()))
    uses = {
        "hostNetwork": spec.get("hostNetwork"),
        "hostPort": any(port.get("hostPort") for one in containers for port in one.get("ports") or ()),
        "hostPath": any("hostPath" in volume for volume in spec.get("volumes") or ()),
        "privileged containers": any((one.get("securityContext") or {}).get("privileged") for one in containers),
    }
    for resource, request in pod_requests(spec, nonzero=False).items():
        uses[f"its request of {resource}"] = request > _LARGEST.get(resource, 0)
    return [what for what, is_used in uses.items() if is_used]

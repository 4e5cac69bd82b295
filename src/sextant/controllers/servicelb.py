"""Load balancer controller for clusters without a cloud. Upstream counterpart: ServiceLB of k3s.

A Service of type LoadBalancer gets its cluster IP as its address, which every node's machine can reach. An address that
another controller has set is kept, and a Service with a ``loadBalancerClass`` is left to the controller of that class.
"""

from sextant.apimachinery.meta import key_of, labels
from sextant.client.controller.runner import Result, Runner
from sextant.client.resources import NODES, SERVICES
from sextant.controllers.context import ControllerContext
from sextant.foundation.jsonio import JSONObject

NODE_LABEL = "sextant.dev/isolation"
"""The label that marks Sextant's own nodes.

If no node has it, as in tests or with other kubelets, no load balancer address is assigned.
"""


def is_pending(service: JSONObject) -> bool:
    """Whether a Service waits for an address from the default load balancer."""
    spec, status = service["spec"], service.get("status") or {}
    return (
        spec.get("type") == "LoadBalancer"
        and not spec.get("loadBalancerClass")
        and not (status.get("loadBalancer") or {}).get("ingress")
    )


class ServiceLoadBalancer:
    """Sets ``status.loadBalancer`` of pending Services."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._recorder = context.recorder
        services, nodes = context.informers.informer(SERVICES), context.informers.informer(NODES)
        self._services = services.store
        self.runner = Runner("service-lb", self.sync, context.clock)
        self.runner.watch(services, when=lambda _old, new: new is not None and is_pending(new))
        self.runner.watch(nodes, self._pending_keys, when=self._is_first_node)
        self._has_seen_node = False

    async def run(self) -> None:
        await self.runner.run()

    def _is_first_node(self, _old: JSONObject | None, new: JSONObject | None) -> bool:
        if self._has_seen_node or new is None or NODE_LABEL not in labels(new):
            return False
        self._has_seen_node = True
        return True

    def _pending_keys(self, _node: JSONObject) -> list[str]:
        return [key_of(service) for service in self._services.list() if is_pending(service)]

    async def sync(self, key: str) -> Result | None:
        service = self._services.get(key)
        if service is None or not is_pending(service) or not self._has_seen_node:
            return None
        spec, metadata = service["spec"], service["metadata"]
        patch = {
            "metadata": {"resourceVersion": metadata["resourceVersion"]},
            "status": {"loadBalancer": {"ingress": [{"ip": spec["clusterIP"], "ipMode": "VIP"}]}},
        }
        await self._client.patch(SERVICES, metadata["name"], patch, metadata["namespace"], subresource="status")
        self._recorder.normal(service, "EnsuredLoadBalancer", "Ensured load balancer")
        for field in ("loadBalancerIP", "loadBalancerSourceRanges"):
            if spec.get(field):
                self._recorder.warning(
                    service, "UnsupportedField", f"spec.{field} has no effect: the address is the cluster IP"
                )
        return None

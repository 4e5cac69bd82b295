"""Load balancer controller for clusters without a cloud. Upstream counterpart: ServiceLB of k3s.

A Service of type LoadBalancer gets the addresses of the nodes that publish it, or else one that a node's machine can
reach: its cluster IP, or loopback for a rootless node. A Service is left to another controller once that has set or
removed its address, or if it has a ``loadBalancerClass``. Nothing tells when that controller has been uninstalled, so
a Service that stays without an address is taken back.
"""

from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, key_of, labels
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES, SERVICES
from sextant._shared.kube.kinds import loadbalancers
from sextant._shared.kube.kinds.hostports import LOOPBACK
from sextant._shared.kube.kinds.loadbalancers import (
    ASSIGNED_CONDITION,
    PUBLISHED_CONDITION,
    Grant,
    NodeReport,
    port_name,
    uses_bundled_balancer,
)
from sextant._shared.kube.kinds.node_reports import ASSIGNED_LOCALLY, LOCAL_REPORT_ANNOTATION
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext

NODE_LABEL = "sextant.dev/isolation"
"""The label that marks Sextant's own nodes.

If no node has it, as in tests or with other kubelets, no load balancer address is assigned.
"""
NOT_PUBLISHED = "sextant.dev/NotPublished"
"""The ``error`` of a port that is not served at one of the Service's addresses."""
_TAKE_BACK_SECONDS = 300.0
_ASSIGNED = "the bundled load balancer has set the address"
_REPLACED = (
    "another controller has changed the address, so the bundled load balancer leaves this Service to it; "
    "'sextant up --disable servicelb' does so for all Services"
)


def is_pending(service: JSONObject) -> bool:
    """Whether a Service waits for an address from the default load balancer."""
    spec, status = service["spec"], service.get("status") or {}
    return (
        spec.get("type") == "LoadBalancer"
        and not spec.get("loadBalancerClass")
        and not (status.get("loadBalancer") or {}).get("ingress")
    )


class ServiceLoadBalancer:
    """Sets ``status.loadBalancer`` of the Services that no other load balancer serves."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._recorder = context.recorder
        self._clock = context.clock
        services, nodes = context.informers.informer(SERVICES), context.informers.informer(NODES)
        self._services = services.store
        self._nodes = nodes.store
        self.runner = Runner("service-lb", self.sync, context.clock)
        self.runner.watch(services, when=lambda old, new: any(map(_is_concerned, filter(None, (old, new)))))
        self.runner.watch(nodes, self._concerned_keys, when=self._is_news)
        self._has_seen_node = False
        self._abandoned_since: dict[str, float] = {}

    async def run(self) -> None:
        await self.runner.run()

    def _is_news(self, old: JSONObject | None, new: JSONObject | None) -> bool:
        """Whether a node is the first of Sextant's, or has changed in what it publishes."""
        if not self._has_seen_node and new is not None and NODE_LABEL in labels(new):
            self._has_seen_node = True
            return True
        return _publication(old) != _publication(new)

    def _concerned_keys(self, _node: JSONObject) -> list[str]:
        return [key_of(service) for service in self._services.list() if _is_concerned(service)]

    async def sync(self, key: str) -> Result | None:
        service = self._services.get(key)
        if service is not None and _is_abandoned(service):
            return await self._take_back(service)
        self._abandoned_since.pop(key, None)
        if service is None or not self._has_seen_node:
            return None
        status = service.get("status") or {}
        others = conditions.without(status.get("conditions"), PUBLISHED_CONDITION)
        if not uses_bundled_balancer(service):
            if _is_concerned(service):
                await self._step_aside(service, others)
            return None
        reports = self._reports(loadbalancers.REPORT_ANNOTATION)
        local_reports = self._reports(LOCAL_REPORT_ANNOTATION)
        decisions = [key in report.services for report, is_ready in reports or local_reports if is_ready]
        if is_pending(service) and decisions and not any(decisions):
            return None  # or clients that wait for an address would take the cluster IP
        published = _published_ingress(service, reports)
        local = [] if published else _local_ingress(key, local_reports)
        ingress = published or local or [{"ip": service["spec"]["clusterIP"], "ipMode": "VIP"}]
        is_current = ingress == loadbalancers.balancer_ingress(service)
        if is_current and conditions.is_true(others, ASSIGNED_CONDITION):
            return None
        reason = ASSIGNED_LOCALLY if local else "Assigned"
        assigned = conditions.make(ASSIGNED_CONDITION, "True", reason, _ASSIGNED, self._clock.now())
        others = conditions.with_condition(others, assigned)
        message = loadbalancers.published_message(entry["ip"] for entry in published)
        own = (
            [conditions.make(PUBLISHED_CONDITION, "True", "Published", message, self._clock.now())] if published else []
        )
        await self._patch(service, {"loadBalancer": {"ingress": ingress}, "conditions": others + own})
        if not is_current:
            self._announce(service, is_published=bool(published), is_local=bool(local))
        return None

    def _reports(self, annotation: str) -> list[tuple[NodeReport, bool]]:
        """Return the nodes' reports in an annotation, each with its node's readiness."""
        nodes = self._nodes.list()
        return [(report, _is_ready(node)) for node in nodes if (report := loadbalancers.node_report(node, annotation))]

    async def _take_back(self, service: JSONObject) -> Result | None:
        now = self._clock.monotonic()
        due = self._abandoned_since.setdefault(key_of(service), now) + _TAKE_BACK_SECONDS
        if now < due:
            return Result(after=due - now)
        others = conditions.without(service["status"]["conditions"], ASSIGNED_CONDITION)
        await self._patch(service, {"conditions": others})
        return None

    async def _step_aside(self, service: JSONObject, others: list[JSONObject]) -> None:
        """Record that the Service is another's. Setting an address again would fight with that controller."""
        if is_replaced := conditions.is_true(others, ASSIGNED_CONDITION):
            replaced = conditions.make(ASSIGNED_CONDITION, "False", "Replaced", _REPLACED, self._clock.now())
            others = conditions.with_condition(others, replaced)
        await self._patch(service, {"conditions": others})
        if is_replaced:
            self._recorder.normal(service, "BundledPartReplaced", _REPLACED)

    async def _patch(self, service: JSONObject, status: JSONObject) -> None:
        metadata = service["metadata"]
        patch = {
            "metadata": {"resourceVersion": metadata["resourceVersion"]},
            "status": {**status, "conditions": status["conditions"] or None},
        }
        await self._client.patch(SERVICES, metadata["name"], patch, metadata["namespace"], subresource="status")

    def _announce(self, service: JSONObject, *, is_published: bool, is_local: bool) -> None:
        self._recorder.normal(service, "EnsuredLoadBalancer", "Ensured load balancer")
        ignored = ["loadBalancerIP"] if is_published else ["loadBalancerIP", "loadBalancerSourceRanges"]
        address = "the one that each node publishes" if is_published or is_local else "the cluster IP"
        for field in filter(service["spec"].get, ignored):
            self._recorder.warning(service, "UnsupportedField", f"spec.{field} has no effect: the address is {address}")


def _is_concerned(service: JSONObject) -> bool:
    """Whether a Service is this controller's, or was and still has its condition."""
    present = (service.get("status") or {}).get("conditions")
    is_marked = conditions.find(present, PUBLISHED_CONDITION) or conditions.is_true(present, ASSIGNED_CONDITION)
    return bool(is_marked) or uses_bundled_balancer(service) or _is_abandoned(service)


def _is_abandoned(service: JSONObject) -> bool:
    """Whether a Service that was left to another controller has no address."""
    assigned = conditions.find((service.get("status") or {}).get("conditions"), ASSIGNED_CONDITION)
    return is_pending(service) and assigned is not None and assigned["status"] == "False"


def _is_ready(node: JSONObject) -> bool:
    return conditions.is_true((node.get("status") or {}).get("conditions"), "Ready")


def _publication(node: JSONObject | None) -> tuple[str, bool] | None:
    present = annotations(node) if node else {}
    text = present.get(loadbalancers.REPORT_ANNOTATION) or present.get(LOCAL_REPORT_ANNOTATION)
    return (text, _is_ready(node)) if node and text else None


def _local_ingress(key: str, reports: Sequence[tuple[NodeReport, bool]]) -> list[JSONObject]:
    """Return the loopback address with the local ports that the Service ``key`` has there; nothing if it has none."""
    names = {name for report, _ in reports for name in report.services.get(key, Grant()).ports}
    numbers = sorted(int(name.removesuffix("/TCP")) for name in names)
    ports = [{"port": number, "protocol": "TCP"} for number in numbers]
    return [{"ip": LOOPBACK, "ipMode": "Proxy", "ports": ports}] if ports else []


def _published_ingress(service: JSONObject, reports: Sequence[tuple[NodeReport, bool]]) -> list[JSONObject]:
    """Return the addresses at which a Service has ports. Each of the ``reports`` comes with its node's readiness.

    Nodes that are not ready, or lack the local endpoints that its policy needs, are left out unless all are so.
    """
    offers = [
        ((is_ready, not grant.no_local_endpoints), report.address, grant)
        for report, is_ready in reports
        if (grant := report.services.get(key_of(service), Grant())).ports
    ]
    best = max((rank for rank, _, _ in offers), default=None)
    grants = {address: grant for rank, address, grant in offers if rank == best}
    ports = [(port["port"], port.get("protocol") or "TCP") for port in service["spec"].get("ports") or ()]

    def port_status(grant: Grant, port: int, protocol: str) -> JSONObject:
        error = {} if port_name(port, protocol) in grant.ports else {"error": NOT_PUBLISHED}
        return {"port": port, "protocol": protocol, **error}

    return [
        {"ip": address, "ipMode": "Proxy", "ports": [port_status(grants[address], *port) for port in ports]}
        for address in sorted(grants)
    ]

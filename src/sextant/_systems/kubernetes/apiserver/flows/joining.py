"""Joins the nodes' records into one user's report. No I/O.

A node knows its own pods' calls, by address. Here an address gets its pod or Service, an unanswered call is matched
with a drop on any node, and a failure is compared with later successes.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.flows import Drop, Flow, FlowReport, NodeRecord, Outcome, Peer, PodRecord, Unrecorded

_CLOCK_SKEW_SECONDS = 5.0
_SUCCESSOR_SECONDS = 30.0
"""Once a successor has run for this long, an ended pod's failures are history."""


class Rights(NamedTuple):
    """The namespaces in which a user may list pods and Services, each with the time of its creation."""

    pods: Mapping[str, float]
    services: Mapping[str, float]

    def cover(self, record: PodRecord) -> bool:
        """Whether the user may see a pod. A right does not extend to an earlier namespace of the same name."""
        created = self.pods.get(record.pod.namespace)
        return created is not None and (record.ended is None or record.started >= created)


def build_report(
    nodes: Mapping[str, NodeRecord],
    services: Sequence[JSONObject],
    slices: Sequence[JSONObject],
    rights: Rights,
    namespace: str,
    now: float,
) -> FlowReport:
    """Return the flows of the pods in ``namespace``, or in all for "", as far as ``rights`` allow."""
    network = _Network(nodes, services, slices, rights)
    unrecorded = [Unrecorded(name, node.problem, is_off=node.is_off) for name, node in nodes.items() if node.problem]
    workloads = defaultdict[tuple[str, str, str], list[PodRecord]](list)
    for name, node in nodes.items():
        for record in node.pods:
            if namespace not in ("", record.pod.namespace) or not rights.cover(record):
                continue
            if not record.problem:
                flows = tuple(network.completed(flow, record) for flow in record.flows)
                workloads[record.pod.workload_key].append(replace(record, flows=flows))
            elif record.ended is None:
                unrecorded.append(Unrecorded(name, record.problem, record.pod))
    records = [_judged(record, runs, now) for _, runs in sorted(workloads.items()) for record in runs]
    return FlowReport(
        flows=tuple(flow for record in records for flow in record.flows),
        lookups=tuple(lookup for record in records for lookup in record.lookups),
        recorded=tuple(dict.fromkeys(record.pod for record in records)),
        overflowed=tuple(dict.fromkeys(record.pod for record in records if record.overflowed)),
        unrecorded=tuple(unrecorded),
        time=now,
        late=tuple(dict.fromkeys(record.pod for record in records if record.is_late)),
    )


def _judged(record: PodRecord, runs: Sequence[PodRecord], now: float) -> PodRecord:
    """Mark a pod's current failures. ``runs`` are its workload's pods; a replica's success ends no running pod's."""
    successors = [run for run in runs if run.started > record.started] if record.ended else []
    is_history = any((run.ended or now) - run.started > _SUCCESSOR_SECONDS for run in successors)
    later = [flow for run in successors for flow in run.flows]
    reached = {(flow.target, flow.protocol) for flow in later if not flow.outcome.is_failure}
    resolved = {flow.name for flow in later}
    latest = {(flow.target, flow.protocol): flow for flow in sorted(record.flows, key=lambda flow: flow.last)}
    current = {flow for key, flow in latest.items() if flow.outcome.is_failure and key not in reached}
    flows = (replace(flow, is_current=flow in current and not is_history) for flow in record.flows)
    lookups = (
        replace(lookup, is_current=False) if is_history or lookup.name in resolved else lookup
        for lookup in record.lookups
    )
    return replace(record, flows=tuple(flows), lookups=tuple(lookups))


class _Network:
    """The cluster's addresses and drops, indexed."""

    def __init__(
        self,
        nodes: Mapping[str, NodeRecord],
        services: Sequence[JSONObject],
        slices: Sequence[JSONObject],
        rights: Rights,
    ) -> None:
        self._rights = rights
        self._services = {address: one for one in services for address in one["spec"].get("clusterIPs") or ()}
        self._slices = defaultdict[tuple[str, str], list[JSONObject]](list)
        for one in slices:
            self._slices[meta.namespace(one), meta.labels(one).get("kubernetes.io/service-name", "")].append(one)
        self._holders = defaultdict[str, list[PodRecord]](list)
        self._drops = defaultdict[tuple[str, str, int, str], list[Drop]](list)
        for node in nodes.values():
            for record in node.pods:
                for address in record.addresses:
                    self._holders[address].append(record)
            for drop in node.drops:
                self._drops[drop.source, drop.address, drop.port, drop.protocol].append(drop)
        self._service_peers = {address: self._service_peer(one) for address, one in self._services.items()}

    def completed(self, flow: Flow, source: PodRecord) -> Flow:
        """Return the flow with its destination, and as dropped if a policy has dropped its last packet."""
        service = self._services.get(flow.address)
        destination = self._service_peers[flow.address] if service else self._pod_at(flow.address, flow)
        flow = replace(flow, destination=destination)
        if flow.outcome not in (Outcome.UNANSWERED, Outcome.SENT):
            return flow
        backends = self._backends(service, flow) if service else [(flow.address, flow.port)]
        for address, port in backends:
            for own in source.addresses:
                for drop in self._drops.get((own, address, port, flow.protocol), ()):
                    if drop.last > flow.last - _CLOCK_SKEW_SECONDS:
                        return replace(flow, outcome=Outcome.DROPPED, dropped_at=drop.direction)
        return flow

    def _pod_at(self, address: str, flow: Flow | None = None) -> Peer | None:
        """Return the pod that was the last to have an address, at the time of ``flow`` or now."""
        holders = self._holders.get(address, [])
        if flow and not flow.open:
            holders = [record for record in holders if record.started < flow.last + _CLOCK_SKEW_SECONDS]
        holder = max(holders, key=lambda record: record.started, default=None)
        return holder.pod if holder and self._rights.cover(holder) else None

    def _service_peer(self, service: JSONObject) -> Peer | None:
        namespace, name = meta.namespace(service), meta.name(service)
        if namespace not in self._rights.services:
            return None
        pods = (self._pod_at(address) for one in self._slices[namespace, name] for address in _addresses(one))
        workloads = {(pod.kind, pod.workload) for pod in pods if pod and pod.namespace == namespace}
        kind, workload = workloads.pop() if len(workloads) == 1 else ("", "")
        return Peer(namespace, kind, workload, service=name)

    def _backends(self, service: JSONObject, flow: Flow) -> Iterator[tuple[str, int]]:
        """Yield the addresses and ports to which a call to a Service is translated."""
        names = {port.get("name", "") for port in service["spec"].get("ports") or () if port["port"] == flow.port}
        for one in self._slices[meta.namespace(service), meta.name(service)]:
            for port in one.get("ports") or ():
                if port.get("name", "") in names:
                    yield from ((address, port.get("port", 0)) for address in _addresses(one))


def _addresses(endpoint_slice: JSONObject) -> list[str]:
    return [address for endpoint in endpoint_slice.get("endpoints") or () for address in endpoint["addresses"]]

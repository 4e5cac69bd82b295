"""Workloads wait for each other's Services, or for their own, which have no endpoints until they are ready."""

from collections.abc import Iterator

from sextant._tools.diagnosis.calls import Call, calls, network_failure
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import containers, is_ready, workload
from sextant._tools.diagnosis.services import backends
from sextant._tools.diagnosis.snapshot import Snapshot, group

_WAITING_SECONDS = 10
_MAX_LENGTH = 8


def check(snapshot: Snapshot) -> Iterator[Finding]:
    waits = group(
        (workload(snapshot, call.pod), (call, server))
        for call in snapshot.derived(calls)
        if _is_waiting(snapshot, call)
        for server in _unready_servers(snapshot, call)
    )
    reported: set[ObjectRef] = set()
    for start in sorted(waits):
        if start in reported or not (cycle := _shortest_cycle(waits, start)):
            continue
        members = [workload(snapshot, call.pod) for call in cycle]
        reported.update(members)
        chain = ", ".join(f"{member} waits for {call.service}" for member, call in zip(members, cycle, strict=True))
        yield Finding(
            start,
            f"a circular dependency keeps it from becoming ready: {chain}",
            "Remove one of these waits: a Service reaches only pods that are ready.",
            tuple(call.evidence for call in cycle),
            tuple(pod for call in cycle for pod in call.affected),
        )


def _is_waiting(snapshot: Snapshot, call: Call) -> bool:
    """Whether an init container, a readiness probe or a logged failure ties the pod's readiness to the call."""
    if not is_ready(call.pod) and not call.member:
        for container in containers(call.pod):
            is_blocked = container.running and (container.is_init or not container.status.get("ready"))
            if container.name == call.evidence.container and is_blocked:
                failure = network_failure(snapshot, call.pod, call.host)
                is_needed = container.is_init or call.is_probe or any(call.host in found.text for found in failure)
                return is_needed and snapshot.age(container.running.get("startedAt")) > _WAITING_SECONDS
    return False


def _unready_servers(snapshot: Snapshot, call: Call) -> list[ObjectRef]:
    service = snapshot.find(call.service)
    pods = backends(snapshot, service) if service and not service["spec"].get("publishNotReadyAddresses") else []
    return [] if any(map(is_ready, pods)) else sorted({workload(snapshot, pod) for pod in pods})


def _shortest_cycle(waits: dict[ObjectRef, list[tuple[Call, ObjectRef]]], start: ObjectRef) -> list[Call]:
    paths: list[tuple[ObjectRef, list[Call]]] = [(start, [])]
    seen = {start}
    for current, path in paths:
        if not (len(path) < _MAX_LENGTH):
            continue
        for call, server in waits.get(current, ()):
            if server == start:
                return [*path, call]
            if server not in seen:
                seen.add(server)
                paths.append((server, [*path, call]))
    return []

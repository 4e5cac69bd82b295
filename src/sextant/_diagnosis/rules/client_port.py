"""A workload connects to a Service on a port that the Service does not have."""

from collections.abc import Iterator

from sextant._diagnosis.calls import calls, is_working, network_failure
from sextant._diagnosis.findings import Evidence, Finding, Severity
from sextant._diagnosis.pods import workload
from sextant._diagnosis.services import backends, is_headless, port_names, service_port
from sextant._diagnosis.snapshot import Snapshot
from sextant._diagnosis.wording import listing


def check(snapshot: Snapshot) -> Iterator[Finding]:
    seen = set()
    for call in sorted(snapshot.derived(calls), key=lambda call: call.evidence.source == "log"):
        service = snapshot.find(call.service) if call.service else None
        if not service or not call.port or service["spec"].get("type") == "ExternalName":
            continue
        port, failure = service_port(service, call.port), network_failure(snapshot, call.pod, call.host)
        owner = workload(snapshot, call.pod)
        is_unconfirmed = not failure and (call.is_tentative or call.pod in backends(snapshot, service))
        if is_unconfirmed or (owner, call.service, call.port) in seen:  # a program's own URL is seldom called
            continue
        seen.add((owner, call.service, call.port))
        if not is_headless(service) and not port:
            cause = f"it connects to {call.host}:{call.port}, but {call.service} has no port {call.port}"
            step = "Connect to the Service's port, not to the pod's, or add this port to the Service."
        elif (
            is_headless(service)
            and port
            and failure
            and isinstance(target := port.get("targetPort"), int)
            and target != call.port
        ):
            cause = f"it connects to {call.host}:{call.port}, but a headless Service does not map that port to {target}"
            step = f"Connect to port {target}."
        else:
            continue
        ports = Evidence("spec", f"the Service's ports: {listing(port_names(service))}", call.service)
        evidence = tuple(dict.fromkeys((call.evidence, ports, *failure)))
        severity: Severity = "warning" if call.is_unreached else "error"
        yield Finding(
            owner, cause, step, evidence, call.affected, "info" if is_working(snapshot, call.pod) else severity
        )

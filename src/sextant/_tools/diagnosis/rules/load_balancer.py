"""A Service of type LoadBalancer gets no address."""

from collections.abc import Iterator

from sextant._tools.diagnosis.apps import written_services
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_event

_GRACE_SECONDS = 20


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for service in written_services(snapshot):
        if service["spec"].get("type") != "LoadBalancer" or (status_of(service).get("loadBalancer") or {}).get(
            "ingress"
        ):
            continue
        latest = snapshot.events(service)[-1:]
        is_in_progress = bool(latest) and latest[0].get("type") == "Normal"
        if snapshot.age_of(service) > (600 if is_in_progress else _GRACE_SECONDS):
            wanted = service["spec"].get("loadBalancerClass")
            cause = f"no load balancer controller{f' of class {wanted}' if wanted else ''} has given it an address"
            step = "Check or install that controller, or use a NodePort or an Ingress."
            yield Finding(ObjectRef.of(service), cause, step, tuple(map(from_event, latest)), severity="warning")

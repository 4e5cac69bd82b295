"""No router of OpenShift has admitted a Route."""

from collections.abc import Iterator

from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.services import OPENSHIFT_ROUTE
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition, kubectl, shorten


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for route in snapshot.all(OPENSHIFT_ROUTE):
        routers = status_of(route).get("ingress") or ()
        refusals = [condition({"status": router}, "Admitted", "False") for router in routers]
        if refusals and all(refusals) and (refusal := refusals[0]):
            ref = ObjectRef.of(route)
            cause = f"the router refuses it: {shorten(refusal.get('message') or refusal.get('reason', ''))}"
            step = f"Correct what the router names: {kubectl('edit', ref)}"
            yield Finding(ref, cause, step, (from_condition(route, refusal),))

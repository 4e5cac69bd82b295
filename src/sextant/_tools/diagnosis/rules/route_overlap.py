"""A route of a node's machine, such as a VPN's, overlaps the pod or Service range."""

from collections.abc import Iterator

from sextant._shared.foundation.remedies import split_remedy
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import current_pods
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for node in snapshot.all("Node"):
        passed = condition(node, "ServiceNetworkReady", "True")
        if not passed or passed.get("reason") != "RouteOverlapsRange":
            continue
        cause, remedy = split_remedy(str(passed.get("message", "")))
        pods = (pod for pod in snapshot.derived(current_pods) if pod["spec"].get("nodeName") == meta.name(node))
        step = f"If pods need those addresses, {remedy}."
        evidence = (from_condition(node, passed | {"message": "Services work in spite of it"}),)
        yield Finding(ObjectRef.of(node), cause, step, evidence, tuple(map(ObjectRef.of, pods)), "info")

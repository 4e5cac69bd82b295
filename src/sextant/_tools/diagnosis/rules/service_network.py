"""A node's self-test has failed: its pods cannot reach Services or cluster DNS."""

from collections.abc import Iterator

from sextant._shared.foundation.remedies import split_remedy
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import current_pods
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition

_SIMULATED = "switched off by the node's configuration"  # as on the nodes of test clusters


def check(snapshot: Snapshot) -> Iterator[Finding]:
    works_elsewhere = any(condition(node, "ServiceNetworkReady", "True") for node in snapshot.all("Node"))
    services = () if works_elsewhere else snapshot.all("Service")
    for node in snapshot.all("Node"):
        if not (failed := condition(node, "ServiceNetworkReady", "False")):
            continue
        if failed.get("message") == _SIMULATED:
            continue
        cause, remedy = split_remedy(str(failed.get("message", "")))
        step = (
            f"On that machine, as root: {remedy}" if remedy else "See logs/node.log in that machine's data directory."
        )
        pods = (pod for pod in snapshot.derived(current_pods) if pod["spec"].get("nodeName") == meta.name(node))
        affected = tuple(map(ObjectRef.of, (*pods, *services)))
        evidence = (from_condition(node, failed | {"message": "the node's self-test has failed"}),)
        yield Finding(ObjectRef.of(node), f"Services do not work on the node: {cause}", step, evidence, affected)

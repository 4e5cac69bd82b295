"""A Service has endpoints that its traffic cannot use: their port has another name, or they are on other nodes."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import failing_callers
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_ready, workload
from sextant._tools.diagnosis.services import backends, is_headless, selector_of
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import kubectl, listing


def check(snapshot: Snapshot) -> Iterator[Finding]:
    port_names = group(
        ((meta.namespace(found), meta.labels(found).get("kubernetes.io/service-name")), port.get("name") or "")
        for found in snapshot.all("EndpointSlice")
        for port in found.get("ports") or ()
    )
    for service in (found for found in snapshot.all("Service") if not is_headless(found)):
        ref = ObjectRef.of(service)
        offered = [] if selector_of(service) else port_names.get((ref.namespace, ref.name), [])
        for port in service["spec"].get("ports") or ():
            if offered and (name := port.get("name", "")) not in offered:
                evidence = Evidence("spec", f"the endpoints' port names: {listing(map(repr, offered))}")
                cause = f"its port {port['port']} has no endpoints: no EndpointSlice has a port named {name!r}"
                yield Finding(ref, cause, "Give the port the same name in both.", (evidence,))
        if service["spec"].get("internalTrafficPolicy") == "Local":
            yield from _check_nodes(snapshot, service)


def _check_nodes(snapshot: Snapshot, service: JSONObject) -> Iterator[Finding]:
    ref = ObjectRef.of(service)
    nodes = {pod["spec"].get("nodeName") for pod in backends(snapshot, service) if is_ready(pod)}
    for call, failure in snapshot.derived(failing_callers).get(ref, ()):
        if nodes and (node := call.pod["spec"].get("nodeName")) not in nodes:
            client = workload(snapshot, call.pod)
            cause = f"its internalTrafficPolicy is Local, and it has no ready pod on node {node}, where {client} runs"
            step = f"Set the policy to Cluster, or run a pod on every node: {kubectl('edit', ref)}"
            yield Finding(ref, cause, step, failure, call.affected)

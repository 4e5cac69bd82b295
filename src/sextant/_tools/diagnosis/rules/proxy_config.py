"""A pod's mesh proxy has rejected its configuration, so the pod does not become ready."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import pod_finding, troubled_containers
from sextant._tools.diagnosis.rules.mesh_policy import ROOT_NAMESPACE
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition, from_event, kubectl, listing


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for proxy in snapshot.derived(troubled_containers):
        if proxy.name != "istio-proxy" or not proxy.running or proxy.status.get("ready"):
            continue
        pod = proxy.pod
        evidence = tuple(map(from_event, snapshot.events(pod, "ProxyConfigRejected")[-1:]))
        # Envoy rejects a resource as a whole, so all filters that patch it are marked. The newest is the likeliest.
        refused = sorted(_refused_filters(snapshot, pod), key=lambda patch: meta.creation_timestamp(patch) or "")
        if refused:
            ref = ObjectRef.of(refused[-1])
            others = listing(map(meta.name, refused[:-1]))
            cause = f"Envoy rejects what EnvoyFilter {ref.name} configures, so new pods do not become ready"
            step = f"Correct or delete it: {kubectl('edit', ref)}"
            status = from_condition(refused[-1], condition(refused[-1], "Programmed", "False") or {})
            rivals = (Evidence("status", f"older EnvoyFilters may be at fault too: {others}"),) if refused[:-1] else ()
            yield Finding(ref, cause, step, (*(evidence or (status,)), *rivals), (ObjectRef.of(pod),))
        elif evidence:
            cause = f"{proxy.title} is not ready: Envoy has rejected its configuration"
            step = "Correct the mesh object whose status says Programmed=False; see also: sextant mesh proxy-status"
            yield pod_finding(snapshot, pod, cause, step, evidence)


def _refused_filters(snapshot: Snapshot, pod: JSONObject) -> Iterator[JSONObject]:
    """Yield the EnvoyFilters that select the pod and that a proxy has rejected."""
    for namespace in dict.fromkeys((meta.namespace(pod), ROOT_NAMESPACE)):
        for patch in snapshot.in_namespace("EnvoyFilter", namespace):
            selector = ((patch.get("spec") or {}).get("workloadSelector") or {}).get("labels") or {}
            if condition(patch, "Programmed", "False") and selector.items() <= meta.labels(pod).items():
                yield patch

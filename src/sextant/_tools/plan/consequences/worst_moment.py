"""Harm on the way to the end: a change against an autoscaler, and Services that are empty for a while."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.services import selector_of
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.transition import (
    REPLICATED_KINDS,
    Transition,
    Update,
    is_serving,
    owner_of,
    remaining,
)
from sextant._tools.plan.report import Entry, Report


def check(transition: Transition, report: Report) -> None:
    """Report harm during the rollout: conflicts with autoscalers, and Services that lose all pods for a while.

    Call it after the restarts are known.
    """
    report.problems += dict.fromkeys(_overruled_autoscalers(transition))
    report.problems += _rival_autoscalers(transition)
    with_downtime = {restart.object for restart in report.restarts if restart.has_downtime}
    report.notes += _interrupted_services(transition, with_downtime)


def _overruled_autoscalers(transition: Transition) -> Iterator[Entry]:
    """Yield the workloads that the change scales down although an autoscaler decides their size."""
    autoscalers = {target: first for target, (first, *_) in _autoscalers(transition.after).items()}
    for old, new, obj in transition.own_updates:
        ref = ObjectRef.of(obj)
        if not old or not new or ref.kind not in REPLICATED_KINDS or ref in transition.applied.contested:
            continue
        had = old["spec"].get("replicas", 1)
        has = new["spec"].get("replicas", 1)
        autoscaler = autoscalers.get(ref)
        if not autoscaler or not 0 < has < had:  # zero replicas turn an autoscaler off on purpose
            continue
        least = autoscaler["spec"].get("minReplicas", 1)
        if has < least:
            conflict = f"below the minReplicas {least} of {ObjectRef.of(autoscaler)}"
        elif _was_raised_by_load(transition, autoscaler, had):
            conflict = f"although {ObjectRef.of(autoscaler)} has chosen {had} for its load"
        else:
            continue
        yield Entry(
            "scale",
            ref,
            f"the change sets its replicas from {had} to {has}, {conflict}",
            (
                "Its other pods stop at once, and the autoscaler has to start them again.",
                "Leave spec.replicas out of the manifest, and out of the last applied one, or the field is reset to 1.",
            ),
        )


def _rival_autoscalers(transition: Transition) -> Iterator[Entry]:
    """Yield the workloads that get a second autoscaler. Kubernetes then stops them both, as ambiguous."""
    before = _autoscalers(transition.before)
    for target, rivals in _autoscalers(transition.after).items():
        if len(rivals) > max(len(before.get(target, ())), 1):
            names = listing(map(ObjectRef.of, rivals))
            yield Entry("scale", target, f"has several autoscalers, so none of them scales it by its load: {names}")


def _autoscalers(state: State) -> dict[ObjectRef, list[JSONObject]]:
    """Return the autoscalers by their targets."""
    found = state.all("HorizontalPodAutoscaler")
    return group((ObjectRef.named_by(one["spec"]["scaleTargetRef"], meta.namespace(one)), one) for one in found)


def _was_raised_by_load(transition: Transition, autoscaler: JSONObject, replicas: int) -> bool:
    """Whether the autoscaler had more replicas than its minimum, and still allows them."""
    former = transition.before.find(ObjectRef.of(autoscaler))
    return bool(former and former["spec"].get("minReplicas", 1) < replicas <= autoscaler["spec"]["maxReplicas"])


def _interrupted_services(transition: Transition, with_downtime: set[ObjectRef]) -> Iterator[Entry]:
    """Yield the Services that have ready pods before and after, but none in between, unless a restart says so."""
    relevant = (one for one in transition.updates if one.latest["kind"] in ("Pod", "Service"))
    for namespace, updates in group((meta.namespace(one.latest), one) for one in relevant).items():
        pods = transition.before.in_namespace("Pod", namespace)
        for service in transition.before.in_namespace("Service", namespace):
            ref = ObjectRef.of(service)
            owners = {owner_of(transition.before, pod) for pod in pods if _serves(pod, service)}
            if not owners or owners & with_downtime or not remaining(transition.after, ref):
                continue
            counts = list(_ready_counts(service, {meta.uid(pod): pod for pod in pods}, updates))
            if 0 in counts and counts[-1]:
                detail = "Its former pods stop serving it before a new one is ready."
                yield Entry("downtime", ref, "has no ready endpoints for a while", (detail,))


def _ready_counts(service: JSONObject, pods: dict[str, JSONObject], updates: list[Update]) -> Iterator[int]:
    """Yield the number of pods that serve a Service after each update of its namespace."""
    count = sum(_serves(pod, service) for pod in pods.values())
    for old, new, obj in updates:
        if obj["kind"] == "Pod":
            count += _serves(new, service) - _serves(old, service)
            pods[meta.uid(obj)] = new or {}
        elif new and meta.name(new) == meta.name(service):
            service = new
            count = sum(_serves(pod, service) for pod in pods.values())
        yield count


def _serves(pod: JSONObject | None, service: JSONObject) -> bool:
    selector = selector_of(service)
    return bool(pod and selector and selector.items() <= meta.labels(pod).items() and is_serving(pod))

"""Selectors that stop matching, or match too much: those of monitors, budgets and Services."""

from collections.abc import Iterator

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import containers, declared_ports
from sextant._tools.diagnosis.services import selected_workloads, target_port
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import label_text, listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, next_pods
from sextant._tools.plan.consequences.harm.settings import arguments_of

_MONITORS = {"ServiceMonitor": ("Service", "endpoints"), "PodMonitor": ("Pod", "podMetricsEndpoints")}


class _Selector(msgspec.Struct, rename="camel"):
    match_labels: dict[str, str] | None = None
    match_names: list[str] | None = None


class _MonitorSpec(msgspec.Struct, rename="camel"):
    selector: _Selector | None = None
    namespace_selector: _Selector | None = None
    endpoints: list[JSONObject] | None = None
    pod_metrics_endpoints: list[JSONObject] | None = None


def check(comparison: Comparison) -> Iterator[Harm]:
    yield from comparison.newly(_blind_monitors)
    yield from (one for one in comparison.newly(_idle_selectors) if comparison.before.find(one.entry.object))
    yield from _widened_services(comparison.before, comparison.after)
    for ref, old, new in comparison.edits(*_MONITORS):
        if lost := sorted({"release", "prometheus"} & (meta.labels(old).keys() - meta.labels(new).keys())):
            yield harm("endpoints", ref, f"loses the label {listing(lost)}, by which a Prometheus usually selects it")


def _by_label(state: State) -> dict[tuple[str, str, str, str], list[JSONObject]]:
    """Index Services and pods by kind, label, and both their namespace and "" for any."""
    objects = (*state.all("Service"), *state.all("Pod"), *state.derived(next_pods).values())
    return group(
        ((obj["kind"], namespace, *label), obj)
        for obj in objects
        for namespace in ("", meta.namespace(obj))
        for label in meta.labels(obj).items()
    )


def _matching(state: State, kind: str, namespace: str, labels: JSONObject) -> list[JSONObject]:
    candidates = (state.derived(_by_label).get((kind, namespace, key, str(labels[key])), []) for key in labels)
    return [obj for obj in min(candidates, key=len) if labels.items() <= meta.labels(obj).items()]


def _blind_monitors(state: State) -> Iterator[Harm]:
    """Yield a harm for each ServiceMonitor or PodMonitor that finds nothing to scrape.

    Only ``matchLabels`` is evaluated: expressions could only exclude more.
    """
    for monitor in (one for kind in _MONITORS for one in state.all(kind)):
        ref = ObjectRef.of(monitor)
        spec = monitor.get("spec") or {}
        try:
            msgspec.convert(spec, _MonitorSpec)
        except msgspec.ValidationError as error:  # the copy has no schema if the CRD could not be read
            yield harm("setting", ref, f"its spec is malformed: {error}")
            continue
        kind, field = _MONITORS[ref.kind]
        scope = spec.get("namespaceSelector") or {}
        labels = (spec.get("selector") or {}).get("matchLabels")
        namespaces = [""] if scope.get("any") else scope.get("matchNames") or [ref.namespace]
        if not labels or not all(state.has_read(kind, namespace) for namespace in namespaces):
            continue
        targets = [obj for namespace in namespaces for obj in _matching(state, kind, namespace, labels)]
        if not targets:
            yield harm(
                "endpoints", ref, f"it selects no {kind}, so nothing is scraped", f"its selector: {label_text(labels)}"
            )
            continue
        ports = (port for obj in targets for port in obj["spec"].get("ports") or declared_ports(obj))
        names = sorted({port["name"] for port in ports if port.get("name")})
        for endpoint in spec.get(field) or ():
            if endpoint.get("port") and endpoint["port"] not in names:
                message = f"it scrapes the port {endpoint['port']}, which no {kind} that it selects has"
                yield harm("endpoints", ref, message, f"their ports: {listing(names)}")


def _idle_selectors(state: State) -> Iterator[Harm]:
    for kind, field in (("PodDisruptionBudget", "selector"), ("NetworkPolicy", "podSelector")):
        for obj in state.all(kind):
            ref = ObjectRef.of(obj)
            labels = (obj["spec"].get(field) or {}).get("matchLabels")
            if labels and state.has_read("Pod", ref.namespace) and not _matching(state, "Pod", ref.namespace, labels):
                message = "it no longer selects any pod"
                evidence = f"its selector: {label_text(labels)}"
                yield harm("connection" if kind == "NetworkPolicy" else "budget", ref, message, evidence)


def _widened_services(before: State, after: State) -> Iterator[Harm]:
    """Report a Service that also gets the pods of another program. A canary has the same image and arguments."""
    for service in after.all("Service"):
        ref = ObjectRef.of(service)
        selected = selected_workloads(after, service)
        old = before.find(ref)
        if not old or len(selected) < 2:
            continue
        had = set(map(ObjectRef.of, selected_workloads(before, old)))
        programs = {_program(obj) for obj in selected if ObjectRef.of(obj) in had}
        strangers = sorted(
            ObjectRef.of(obj)
            for obj in selected
            if _program(obj) not in programs and obj["kind"] != "Job"
            if any(target_port(template_of(obj), port) for port in service["spec"].get("ports") or ())
        )
        if programs and strangers:
            message = f"its selector now also matches the pods of {listing(strangers)}, which run another program"
            yield harm("endpoints", ref, message)


def _program(obj: JSONObject) -> tuple[str, ...]:
    main = next(one for one in containers(template_of(obj)) if not one.is_init)
    return main.image_name, *arguments_of(main)

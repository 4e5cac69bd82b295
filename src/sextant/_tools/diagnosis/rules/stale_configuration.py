"""A ConfigMap or Secret was edited after a container had read it into variables, or had mounted it."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import logged, network_failure
from sextant._tools.diagnosis.changes import leaves_alone
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    Container,
    analysis_of,
    is_ready,
    log_of,
    quote_log,
    references,
    sample_containers,
    volume_source,
    workload,
)
from sextant._tools.diagnosis.signatures import REJECTED_LOGIN
from sextant._tools.diagnosis.snapshot import LOG_SECONDS, Snapshot
from sextant._tools.diagnosis.suspicions import data_folder
from sextant._tools.diagnosis.wording import kubectl

_RELOAD = re.compile(r"(?i)\bre-?(load|read)(ed|ing)\b")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    """Report old variables and subPath mounts. A mounted file may have been read again, so it needs a symptom."""
    for finding, is_certain in snapshot.derived(_edits):
        if is_certain or finding.severity != "info":
            yield finding


def outdated(snapshot: Snapshot) -> list[Finding]:
    """Return every edit that a running container has missed or may have missed."""
    return [finding for finding, _ in snapshot.derived(_edits)]


def _edits(snapshot: Snapshot) -> list[tuple[Finding, bool]]:
    edits = []
    for container, pods in snapshot.derived(sample_containers):
        started = container.running.get("startedAt")
        fixed = list(_read_at_start(container))
        if not started:
            continue
        for ref in dict.fromkeys((*_mounted(snapshot, container), *fixed)):
            keys = {used.key for used in references(container.pod) if used.target == ref}
            since = snapshot.now - snapshot.age(started)
            if _last_edit(snapshot, ref) > str(started) and not leaves_alone(snapshot, ref, keys, since):
                finding = _finding(snapshot, container, ref, is_certain=ref in fixed)
                edits.append((replace(finding, affected=pods), ref in fixed))
    return edits


def _finding(snapshot: Snapshot, container: Container, ref: ObjectRef, *, is_certain: bool) -> Finding:
    pod = container.pod
    edited = _last_edit(snapshot, ref)
    owner = workload(snapshot, pod)
    symptoms = _refusals_since(snapshot, container, edited)
    can_restart = owner.kind in ("Deployment", "StatefulSet", "DaemonSet")
    step = kubectl("rollout restart", owner) if can_restart else "recreate the pod."
    cause = f"{ref.kind} {ref.name} was edited, but {container.title} of {owner} "
    if is_certain:
        cause += "still has the old values"
        step = f"Variables and subPath mounts never update. To apply the edit: {step}"
        symptoms += () if _works_without_errors(snapshot, container) else network_failure(snapshot, pod)
    else:
        cause += "was not restarted: it still uses the old files, unless it reads them again"
        step = f"If it does read them again, check the edit itself. If it reads them only at its start: {step}"
    if ref.namespace in snapshot.derived(_namespaces_with_rejected_logins) or (
        ref.kind == "Secret" and data_folder(container)
    ):
        step = (
            "If the edit changed a database's password, a restart does not help: a database keeps the password with "
            "which its data was initialized. Restore the old value, or change the password in the database itself.\n"
            f"Otherwise: {step}"
        )
    times = Evidence("status", f"the container started at {container.running['startedAt']}; the edit was at {edited}")
    is_failing = symptoms or (is_certain and not is_ready(pod))
    return Finding(ref, cause, step, (times, *symptoms), severity="warning" if is_failing else "info")


def _works_without_errors(snapshot: Snapshot, container: Container) -> bool:
    """Whether a container works and has logged no error.

    After an edit, even an isolated one may come from the old values.
    """
    analysis = analysis_of(snapshot, container)
    return analysis.shows_work() and all(error.verdict == "harmless" for error in analysis.errors)


def _namespaces_with_rejected_logins(snapshot: Snapshot) -> set[str]:
    return {
        tail.pod.namespace
        for tail in snapshot.logs
        if tail.matching(REJECTED_LOGIN)
        or (tail.analysis and any(REJECTED_LOGIN.search(error.message) for error in tail.analysis.errors))
    }


def _refusals_since(snapshot: Snapshot, container: Container, edited: str) -> tuple[Evidence, ...]:
    """Quote a route whose client errors began after the edit, if the log reaches back that far."""
    tail = log_of(snapshot, container)
    if not tail or not tail.analysis or tail.analysis.failing_routes or snapshot.age(edited) > LOG_SECONDS:
        return ()
    for route in tail.analysis.client_errors:
        if route.since and route.since >= snapshot.now - snapshot.age(edited):
            rate = f"since the edit, {route.method} {route.path} gets {route.status}: {route.rate}"
            return (Evidence("status", rate), *quote_log(tail, route.line))
    return ()


def _mounted(snapshot: Snapshot, container: Container) -> Iterator[ObjectRef]:
    """Yield the sources of the container's volumes, unless its log says that it reloads."""
    if not logged(snapshot, container.pod, _RELOAD):
        volumes = {mount["name"] for mount in container.mounts}
        sources = (used.target for used in references(container.pod) if used.volume in volumes)
        yield from (ref for ref in sources if ref.kind != "PersistentVolumeClaim" and ref.name != "kube-root-ca.crt")


def _read_at_start(container: Container) -> Iterator[ObjectRef]:
    yield from (used.target for used in references(container.pod) if used.container == container.name)
    for mount in container.mounts:
        kind, name, _ = volume_source(container.pod, mount["name"])
        if kind and mount.get("subPath"):
            yield ObjectRef(kind, meta.namespace(container.pod), name)


def _last_edit(snapshot: Snapshot, ref: ObjectRef) -> str:
    """Return the time of the last write by a manager that owns some of the object's data, or ""."""
    writes = (snapshot.find(ref) or {}).get("metadata", {}).get("managedFields") or ()
    return max((entry.get("time", "") for entry in writes if "f:data" in entry.get("fieldsV1", ())), default="")

"""A workload connects to a name that the cluster's DNS does not resolve for it."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._diagnosis.calls import Call, calls, logged, network_failure
from sextant._diagnosis.changes import deletions
from sextant._diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._diagnosis.network_errors import LOOKUP_FAILURE
from sextant._diagnosis.pods import containers, is_ready, references, workload
from sextant._diagnosis.services import backends, is_headless, selector_of
from sextant._diagnosis.snapshot import Snapshot
from sextant._diagnosis.wording import namesakes, near_misses
from sextant.apimachinery import meta

_DNS = ObjectRef("Service", "kube-system", "kube-dns")
_AFTER_LOOKUP = re.compile(r"(?i)refused|reset by peer|no route to host")
"""The failures of a connection whose name did resolve."""
_REPETITIONS = 3
_WAITING_SECONDS = 10


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for call in snapshot.derived(calls):
        own = {meta.name(call.pod), call.pod["spec"].get("hostname")}
        own |= {name for alias in call.pod["spec"].get("hostAliases") or () for name in alias.get("hostnames") or ()}
        if call.host in own or not any(found.running or found.last_exit for found in containers(call.pod)):
            continue
        failure = network_failure(snapshot, call.pod, call.host, LOOKUP_FAILURE)
        if call.service and snapshot.lacks("Service", call.service.namespace, call.service.name):
            yield from _missing(snapshot, call, call.service, failure)
        elif failure and (call.service or call.host in failure[0].text) and snapshot.derived(_is_dns_down):
            finding = _finding(snapshot, call, "the cluster's DNS has no ready pod", "Repair CoreDNS.", failure)
            yield replace(finding, depends_on=(_DNS,))
        elif (
            call.service
            and (failure or _is_awaited(snapshot, call))
            and (reason := unresolvable(snapshot, call, call.service))
        ):
            yield _finding(snapshot, call, *reason, failure)
        elif not call.service and failure and call.host in failure[0].text:
            name = ObjectRef("Service", meta.namespace(call.pod), call.host.partition(".")[0])
            if spaces := namesakes(snapshot, name):
                step = f"Use {name.name}.{name.namespace if name.namespace in spaces else spaces[0]}."
                yield _finding(snapshot, call, "the part after the Service's name is no namespace", step, failure)
            elif _keeps_failing(snapshot, call):
                step = "Correct the name, or check the pod's dnsPolicy and the upstream servers of the cluster's DNS."
                finding = _finding(snapshot, call, "it is no Service's name, and the lookup fails", step, failure)
                yield replace(finding, severity="warning", depends_on=call.affected)


def _is_dns_down(snapshot: Snapshot) -> bool:
    dns = snapshot.find(_DNS)
    if not dns or not selector_of(dns) or not snapshot.has_read("Pod", _DNS.namespace):
        return False
    return not any(map(is_ready, backends(snapshot, dns)))


def _is_awaited(snapshot: Snapshot, call: Call) -> bool:
    """Whether the call is to a single pod, by an init container that has been running for a while."""
    own = (found for found in containers(call.pod) if found.is_init and found.name == call.evidence.container)
    return bool(call.member) and any(snapshot.age(found.running.get("startedAt")) > _WAITING_SECONDS for found in own)


def _keeps_failing(snapshot: Snapshot, call: Call) -> bool:
    """Whether the spec names the host, and a log repeats the failed lookup up to its end."""
    for tail in snapshot.logs_of(call.pod) if call.evidence.source == "spec" and not call.is_tentative else ():
        failed = [call.host in line and bool(LOOKUP_FAILURE.search(line)) for line in tail.lines]
        if sum(failed) >= _REPETITIONS and any(failed[-_REPETITIONS:]):
            return True
    return False


def _is_corrected(snapshot: Snapshot, call: Call) -> bool:
    """Whether the name comes from a log in which the requests that failed with it now succeed."""
    own = (tail.analysis for tail in snapshot.logs_of(call.pod) if tail.container == call.evidence.container)
    return call.evidence.source == "log" and any(analysis.serves_again for analysis in own if analysis)


def _finding(
    snapshot: Snapshot, call: Call, reason: str, step: str, evidence: tuple[Evidence, ...], severity: Severity = "error"
) -> Finding:
    verb = "connects" if any(one.source == "log" for one in evidence) else "probably connects"
    cause = f"it {verb} to {call.host}, which does not resolve: {reason}"
    evidence = tuple(dict.fromkeys((call.evidence, *evidence)))
    # A name that is only in the log may be left over from an earlier version of the configuration.
    sources = tuple(used.target for used in references(call.pod)) if call.evidence.source == "log" else ()
    return Finding(workload(snapshot, call.pod), cause, step, evidence, call.affected, severity, depends_on=sources)


def _missing(snapshot: Snapshot, call: Call, service: ObjectRef, failure: tuple[Evidence, ...]) -> Iterator[Finding]:
    """Report a missing Service if the pod's log or state confirms that it is needed, or its name is a near miss."""
    hints = near_misses(snapshot, service)
    if (
        _similar(hints)
        and (past := logged(snapshot, call.pod, LOOKUP_FAILURE, call.host))
        and call.host in past[0].text
        and not _is_corrected(snapshot, call)
    ):
        failure = past  # a misspelt name is a fault even if the program has gone on without it
    is_named = bool(failure) and call.host in failure[0].text
    if call.is_tentative and not (is_named and call.evidence.source != "log"):
        return
    if failure and not is_named and call.evidence.source == "log":
        return
    symptom = failure or network_failure(snapshot, call.pod, call.host)
    if symptom and not failure and call.host not in symptom[0].text and _AFTER_LOOKUP.search(symptom[0].text):
        symptom = ()
    if service in deletions(snapshot, service.namespace, "Service"):
        evidence = (*symptom, Evidence("spec", f"there is no {service} now", service), *_similar(hints))
        step = "Create the Service again, or connect to the one that replaces it."
        yield _finding(snapshot, call, f"{service} was deleted", step, evidence, "error" if symptom else "warning")
        return
    local = (snapshot.get(kind, service.namespace, service.name) for kind in ("Deployment", "StatefulSet"))
    if namesake := next(filter(None, local), None):
        hints = (
            *_similar(hints),
            Evidence("spec", f"{ObjectRef.of(namesake)} exists, but only a Service gives it a DNS name"),
        )
    is_waiting = any(container.is_init and container.running for container in containers(call.pod))
    is_silent = not is_ready(call.pod) and not any(tail.lines for tail in snapshot.logs_of(call.pod))
    is_certain = (
        bool(failure)
        or is_waiting
        or is_silent
        or (bool(symptom) and (not is_ready(call.pod) or call.host in symptom[0].text))
    )
    if is_certain or (hints and not _has_other_state(snapshot, call)):
        reason = f"there is no Service {service.name} in namespace {service.namespace}"
        step = "Correct the name, or create the Service."
        if hints and "another namespace" in hints[0].text:
            other = namesakes(snapshot, service)[0]
            step = f"Create the Service, or add the namespace of the one that is meant, as in {service.name}.{other}."
        yield _finding(snapshot, call, reason, step, (*symptom, *hints), "error" if is_certain else "warning")


def _similar(hints: tuple[Evidence, ...]) -> tuple[Evidence, ...]:
    """Drop the hints about other namespaces, where the own one explains why the Service is missing."""
    return tuple(hint for hint in hints if "another namespace" not in hint.text)


def _has_other_state(snapshot: Snapshot, call: Call) -> bool:
    """Whether the pod's log shows that the name is not its problem: it crashes otherwise, or serves anyway."""
    analyses = (tail.analysis for tail in snapshot.logs_of(call.pod) if tail.analysis)
    return call.is_unreached or any(one.successes and not one.failing_routes for one in analyses)


def unresolvable(snapshot: Snapshot, call: Call, ref: ObjectRef) -> tuple[str, str] | None:
    """Return why the name of an existing Service does not resolve, and the next step."""
    spec, service = call.pod["spec"], snapshot.find(ref)
    policy = spec.get("dnsPolicy", "ClusterFirst")
    if spec.get("hostNetwork") and policy == "ClusterFirst":
        return "with hostNetwork, the pod uses the node's DNS", "Set dnsPolicy: ClusterFirstWithHostNet."
    if policy in ("Default", "None"):
        return f"with dnsPolicy {policy}, the pod does not use the cluster's DNS", "Set dnsPolicy: ClusterFirst."
    if ".svc." in call.host and not call.host.endswith(".svc.cluster.local"):
        return "its cluster domain may be wrong", f"Use {ref.name}.{ref.namespace}.svc."
    if not service:
        return None
    if external := service["spec"].get("externalName"):
        return f"{ref} is an alias for {external}", "Correct the Service's externalName."
    member = snapshot.get("Pod", ref.namespace, call.member)
    if member and member["spec"].get("subdomain") != ref.name:
        return (
            f"the pod's subdomain is {member['spec'].get('subdomain') or 'unset'}",
            f"Set the StatefulSet's serviceName to {ref.name}.",
        )
    if call.member and not member and (reason := _absent_member(snapshot, call, ref.namespace)):
        return reason
    if call.member and not is_headless(service):
        return f"{ref} is not headless, so its pods have no names", "Recreate the Service with clusterIP: None."
    is_peer = member and workload(snapshot, member) == workload(snapshot, call.pod)
    if member and is_peer and not is_ready(member) and not service["spec"].get("publishNotReadyAddresses"):
        return "a pod has no name until it is ready", f"Set publishNotReadyAddresses: true on {ref}."
    return None


def _absent_member(snapshot: Snapshot, call: Call, namespace: str) -> tuple[str, str] | None:
    """Return why a StatefulSet has no pod with the name that is called, and the next step."""
    name, _, ordinal = call.member.rpartition("-")
    stateful_set = snapshot.get("StatefulSet", namespace, name)
    if not stateful_set or not ordinal.isdecimal() or not snapshot.has_read("Pod", namespace):
        return None
    spec, ref = stateful_set["spec"], ObjectRef.of(stateful_set)
    replicas = spec.get("replicas", 1)
    if int(ordinal) >= replicas + (spec.get("ordinals") or {}).get("start", 0):
        return f"{ref} has no such pod with replicas: {replicas}", "Correct the name, or scale the StatefulSet."
    if workload(snapshot, call.pod) == ref and not is_ready(call.pod) and spec.get("podManagementPolicy") != "Parallel":
        step = "Recreate the StatefulSet with podManagementPolicy: Parallel, and set publishNotReadyAddresses."
        return f"{call.member} is not created until {meta.name(call.pod)} is ready", step
    return None

"""Workloads whose configuration names a Service, or a port of one, that is not there after the change.

``why`` waits for a logged failure before it trusts an address in free text. A plan has other evidence: the address
led to a Service before, or replaces one that did.
"""

import re
from collections.abc import Iterator

from sextant._shared.foundation.secrets import is_secret_name
from sextant._tools.diagnosis.calls import Call, Origin, Resolver, calls
from sextant._tools.diagnosis.findings import Code, Evidence, ObjectRef
from sextant._tools.diagnosis.pods import containers, workload
from sextant._tools.diagnosis.rules import host_name
from sextant._tools.diagnosis.services import backends, is_headless, port_names, service_port
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.wording import listing, near_misses
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, next_pods
from sextant._tools.plan.consequences.harm.settings import settings_of

_HOST_SETTING = re.compile(r"(?i)(host(name)?|addr(ess(es)?)?|server|endpoint|service(.?name)?|peer|seed|member)s?$")
_SURELY_A_HOST = re.compile(r"(?i)(host(name)?|addr(ess(es)?)?|endpoint)s?$")
_ADDRESS = re.compile(r"(?:([a-z][a-z\d-]*+)/)?([a-z][a-z\d.-]*+)(?::(\d{2,5}))?")
type _Calls = dict[tuple[ObjectRef, ObjectRef, int | None], Call]
"""Calls by client, Service and port."""


def check(comparison: Comparison) -> Iterator[Harm]:
    before = comparison.before
    after = comparison.after
    reduced = {ref.namespace for ref in reduced_services(comparison)}
    concerned = {one.ref for one in comparison.revisions}
    concerned |= {one.ref for one in comparison.workloads if one.ref.namespace in reduced}
    former = _calls(before, concerned)
    current = _calls(after, concerned)
    redirected = {(key[0], _place(call)) for key, call in former.items() if key not in current and before.find(key[1])}
    for (client, target, port), call in current.items():
        is_known = (client, target, port) in former
        if _leads_somewhere(after, target, port) or (is_known and not _leads_somewhere(before, target, port)):
            continue
        if before.find(target) or after.find(target):
            yield from _taken_away(comparison, client, target, call)
        elif not comparison.producer_of(target):
            hints = [hint.text for hint in near_misses(after, target)]
            if not call.is_tentative or ".svc" in call.host or (client, _place(call)) in redirected:
                message = f"it names {call.host}, but there is no Service {target.name} in {target.namespace}"
                yield harm("connection", client, message, call.evidence.text, *hints)
    yield from comparison.newly(_nameless_members)


def reduced_services(comparison: Comparison) -> Iterator[ObjectRef]:
    """Yield the Services that are deleted or lose a port."""
    for ref in comparison.written:
        if (ref.kind, ref.group) == ("Service", "") and (old := comparison.before.find(ref)):
            new = comparison.after.find(ref)
            if not new or not all(service_port(new, port["port"]) for port in old["spec"].get("ports") or ()):
                yield ref


def _place(call: Call) -> str:
    return "a file" if _is_in_file(call) else call.origin.place or call.evidence.text


def _is_in_file(call: Call) -> bool:
    return call.evidence.object is not None and call.evidence.object.kind == "ConfigMap"


def _calls(state: State, concerned: set[ObjectRef]) -> _Calls:
    found: _Calls = {}
    for call in state.derived(calls):
        if call.service and not _is_local(call):
            found.setdefault((workload(state, call.pod), call.service, call.port), call)
    known = {key[:2] for key in found}
    for client in sorted(concerned & state.derived(next_pods).keys()):
        for call in _bare_hosts(state, client):
            if call.service and (client, call.service) not in known and not _is_local(call):
                found.setdefault((client, call.service, call.port), call)
    return found


def _is_local(call: Call) -> bool:
    spec = call.pod["spec"]
    aliases = (name for alias in spec.get("hostAliases") or () for name in alias.get("hostnames") or ())
    return call.host in (spec.get("hostname"), *aliases)


def _bare_hosts(state: State, client: ObjectRef) -> Iterator[Call]:
    """Yield the addresses that only a setting's name marks as such, as in ``--db-host=db``."""
    pod = state.derived(next_pods)[client]
    resolver = state.derived(Resolver)
    for container in containers(pod):
        for setting, value in settings_of(state, container).items():
            is_host = _HOST_SETTING.search(setting.name)
            words = re.split(r"[\s,]+", value)
            if is_secret_name(setting.name) and not _SURELY_A_HOST.search(setting.name):
                # A bare word may be a password, which must not be quoted.
                words = [word for word in words if ".svc" in word or ":" in word]
            for address in filter(None, (_ADDRESS.fullmatch(word) for word in words if is_host or ".svc" in word)):
                service, member = resolver.resolve(address[2], address[1] or client.namespace)
                origin = Origin(f"{setting} of {container.title}")
                evidence = Evidence("spec", f"{origin.place} names {address[0]}")
                port = int(address[3]) if address[3] else None
                yield Call((pod,), address[2], port, service, evidence, member, is_tentative=True, origin=origin)


def _leads_somewhere(state: State, target: ObjectRef, port: int | None) -> bool:
    if not (service := state.find(target)):
        return not state.has_read("Service", target.namespace)
    is_unmapped = is_headless(service) or service["spec"].get("type") == "ExternalName"
    return is_unmapped or not port or bool(service_port(service, port))


def _taken_away(comparison: Comparison, client: ObjectRef, target: ObjectRef, call: Call) -> Iterator[Harm]:
    """Yield the harm to a client if the change takes away the Service or the port that it calls.

    An address may be unused if it is in a file, is a bare word, or is the program's own.
    """
    before = comparison.before
    after = comparison.after
    old = before.find(target)
    new = after.find(target)
    is_own = bool(old and any(workload(before, pod) == client for pod in backends(before, old)))
    is_used = call.evidence.object is not None and not _is_in_file(call) and not is_own
    is_certain = is_used and _leads_somewhere(before, target, call.port)
    if not new:
        hints = (hint.text for hint in near_misses(after, target) if hint.code is not Code.IN_OTHER_NAMESPACE)
        message = f"it connects to {call.host}, but {target} is deleted"
        doubt = comparison.producer_of(target)
        yield harm(
            "connection", client, message, call.evidence.text, *hints, doubt, is_certain=is_certain and not doubt
        )
    elif call.is_tentative or is_own:  # the rule client-port reports the others
        message = f"it connects to {call.host}:{call.port}, but {target} has no port {call.port}"
        ports = f"the Service's ports: {listing(port_names(new))}"
        yield harm("connection", client, message, call.evidence.text, ports, is_certain=is_certain)


def _nameless_members(state: State) -> Iterator[Harm]:
    """Find the names such as ``db-2.db`` that the cluster's DNS will not have."""
    for call in state.derived(calls):
        if call.service and call.member and (reason := host_name.unresolvable(state, call, call.service)):
            message = f"it connects to {call.host}, which does not resolve: {reason[0]}"
            if reason[0] != host_name.UNUSUAL_DOMAIN:  # the cluster's domain is unknown
                yield harm("connection", workload(state, call.pod), message, call.evidence.text, reason[1])

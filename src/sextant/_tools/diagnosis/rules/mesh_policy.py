"""An Istio AuthorizationPolicy, or the mutual TLS settings, refuse a connection that a workload makes."""

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import Call, connections, logged, network_failure
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_meshed, workload
from sextant._tools.diagnosis.services import backend_samples, mesh_host, target_port
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import shorten

ROOT_NAMESPACE = "istio-system"
_DENIED = re.compile(r"RBAC: access denied|\b403\b")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    if not any(map(snapshot.all, ("AuthorizationPolicy", "PeerAuthentication", "DestinationRule"))):
        return
    called = set()
    for call, (server, *_), port in snapshot.derived(connections):
        if not call.is_tentative or network_failure(snapshot, call.pod):
            called.add(call.service)
            number = target_port(server, port) or 0
            yield from _check_tls(snapshot, call, server, number)
            yield from _check_authorization(snapshot, call, server, number)
    for service in snapshot.all("Service"):
        if ObjectRef.of(service) in called:
            continue
        for server in backend_samples(snapshot, service)[:1]:
            allowing = _authorization(snapshot, server, "ALLOW")
            if allowing and not any(_spec(policy).get("rules") for policy in allowing):
                ref = ObjectRef.of(allowing[0])
                target = ObjectRef.of(service)
                cause = f"AuthorizationPolicy {ref.name} has no rules, so every request to {target} is denied"
                yield Finding(ref, cause, "Add an ALLOW rule for its clients.", (), (target,), "warning")


def _spec(obj: JSONObject) -> JSONObject:
    return obj.get("spec") or {}


def _selector(policy: JSONObject) -> JSONObject:
    return (_spec(policy).get("selector") or {}).get("matchLabels") or {}


def _applying(snapshot: Snapshot, kind: str, pod: JSONObject) -> list[JSONObject]:
    """Return the policies of ``kind`` that apply to the pod, the most specific first."""
    spaces = dict.fromkeys((meta.namespace(pod), ROOT_NAMESPACE)) if is_meshed(pod) else {}
    policies = [
        policy
        for namespace in spaces
        for policy in snapshot.in_namespace(kind, namespace)
        if _selector(policy).items() <= meta.labels(pod).items()
        and not {"targetRef", "targetRefs"} & set(_spec(policy))
    ]
    return sorted(policies, key=lambda policy: not _selector(policy))


def _authorization(snapshot: Snapshot, pod: JSONObject, action: str) -> list[JSONObject]:
    return [
        policy
        for policy in _applying(snapshot, "AuthorizationPolicy", pod)
        if _spec(policy).get("action", "ALLOW") == action and meta.annotations(policy).get("istio.io/dry-run") != "true"
    ]


def _check_tls(snapshot: Snapshot, call: Call, server: JSONObject, port: int) -> Iterator[Finding]:
    strict = None
    for policy in _applying(snapshot, "PeerAuthentication", server):
        setting = (_spec(policy).get("portLevelMtls") or {}).get(str(port)) or _spec(policy).get("mtls") or {}
        if setting.get("mode", "UNSET") != "UNSET":
            strict = ObjectRef.of(policy) if setting["mode"] == "STRICT" else None
            break
    source = workload(snapshot, call.pod)
    evidence = (call.evidence, *network_failure(snapshot, call.pod))
    affected = (*call.affected, *filter(None, [call.service]))
    if not is_meshed(call.pod):
        if strict:
            cause = (
                f"PeerAuthentication {strict.name} requires mutual TLS for {call.service}, but {source} has no sidecar"
            )
            yield Finding(
                strict, cause, "Inject a sidecar into the client, or use PERMISSIVE mode.", evidence, affected
            )
        return
    for namespace in dict.fromkeys((meta.namespace(call.pod), meta.namespace(server))):
        for rule in snapshot.in_namespace("DestinationRule", namespace):
            mode = ((_spec(rule).get("trafficPolicy") or {}).get("tls") or {}).get("mode")
            conflict = {
                "DISABLE": strict and f"{strict} requires mutual TLS",
                "ISTIO_MUTUAL": not is_meshed(server) and "its pods have no sidecar",
            }.get(mode or "")
            if conflict and mesh_host(_spec(rule).get("host", "*"), namespace) == call.service:
                cause = f"DestinationRule {meta.name(rule)} sets the TLS mode {mode} for {call.service}, but {conflict}"
                yield Finding(ObjectRef.of(rule), cause, "Remove trafficPolicy.tls from the rule.", evidence, affected)


def _fits(conditions: JSONObject, known: dict[str, str], *, assume: bool) -> bool:
    """Whether a source or an operation matches. ``assume`` is the result for attributes that are not known."""
    for field, patterns in conditions.items():
        is_negated = field.startswith("not")
        value = known.get(field.removeprefix("not").lower())
        if value is None and not assume:
            return False
        if value is not None and is_negated == bool(value and any(fnmatchcase(value, str(text)) for text in patterns)):
            return False
    return True


def _rule_matches(rule: JSONObject, known: dict[str, str], *, assume: bool) -> bool:
    sides = ((rule.get("from"), "source"), (rule.get("to"), "operation"))
    return (assume or not rule.get("when")) and all(
        not entries or any(_fits(entry.get(key) or {}, known, assume=assume) for entry in entries)
        for entries, key in sides
    )


def _check_authorization(snapshot: Snapshot, call: Call, server: JSONObject, port: int) -> Iterator[Finding]:
    """Report a certain denial, or a possible one if the client logs a 403."""
    namespace = meta.namespace(call.pod)
    account = call.pod["spec"].get("serviceAccountName", "default")
    principal = f"cluster.local/ns/{namespace}/sa/{account}" if is_meshed(call.pod) else ""
    known = {"principals": principal, "namespaces": namespace if principal else "", "ports": str(port)}
    denial = logged(snapshot, call.pod, _DENIED)

    def matches(policy: JSONObject, *, assume: bool) -> bool:
        return any(_rule_matches(rule or {}, known, assume=assume) for rule in _spec(policy).get("rules") or ())

    culprits = [policy for policy in _authorization(snapshot, server, "DENY") if matches(policy, assume=bool(denial))]
    allowing = _authorization(snapshot, server, "ALLOW")
    verb = "denies" if culprits else "does not allow"
    if not culprits and not any(matches(policy, assume=not denial) for policy in allowing):
        culprits = sorted(allowing, key=lambda policy: not _spec(policy).get("rules"))
    for policy in culprits[:1]:
        ref = ObjectRef.of(policy)
        source = workload(snapshot, call.pod)
        rules = Evidence(
            "spec", shorten(f"its rules: {orjson.dumps(_spec(policy).get('rules') or []).decode()}", 400), ref
        )
        identity = Evidence("spec", f"the client's principal: {principal or 'none, as it has no sidecar'}", source)
        cause = f"AuthorizationPolicy {ref.name} {verb} requests from {source} to {call.service}"
        affected = (*call.affected, *filter(None, [call.service]))
        yield Finding(
            ref, cause, "Change the policy to admit this client's requests.", (rules, identity, *denial), affected
        )

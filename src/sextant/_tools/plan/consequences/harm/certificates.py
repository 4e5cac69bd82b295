"""Webhooks that the API server cannot call, and hosts whose certificates no longer fit.

A Secret's contents are never read. The evidence is cert-manager's Certificate, or which of a name, a Secret and a
``caBundle`` change without the others.
"""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import references
from sextant._tools.diagnosis.rules.api_extension import WEBHOOK_KINDS
from sextant._tools.diagnosis.services import backend_samples, service_port
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.harm.exposure import host_patterns

_INJECTED_FROM = "cert-manager.io/inject-ca-from"


class _Callee(NamedTuple):
    """A Service that the API server calls over TLS."""

    owner: JSONObject
    service: ObjectRef
    port: int
    bundle: str
    is_required: bool

    @property
    def host(self) -> str:
        return f"{self.service.name}.{self.service.namespace}.svc"


def check(comparison: Comparison) -> Iterator[Harm]:
    yield from comparison.newly(partial(_misdirected, comparison.before))
    former = comparison.before.derived(_callees)
    by_title = {(ref.kind, title): callee for (ref, title), callee in former.items()}
    for (ref, title), new in comparison.after.derived(_callees).items():
        old = former.get((ref, title))
        if not old and (namesake := by_title.get((ref.kind, title))):
            old = None if comparison.after.find(ObjectRef.of(namesake.owner)) else namesake
        if old and (mismatch := _mismatch(comparison, old, new)):
            yield harm("route", ref, f"{title} {mismatch}")
    yield from _renamed_hosts(comparison)
    yield from comparison.newly(_self_admitting)


def _callees(state: State) -> dict[tuple[ObjectRef, str], _Callee]:
    configs = [
        (obj, f"webhook {webhook['name']}", webhook["clientConfig"], webhook.get("failurePolicy") != "Ignore")
        for kind in WEBHOOK_KINDS
        for obj in state.all(kind)
        for webhook in obj.get("webhooks") or ()
    ]
    configs += ((obj, meta.name(obj), obj["spec"], True) for obj in state.all("APIService"))
    for obj in state.all("CustomResourceDefinition"):
        webhook = (obj["spec"].get("conversion") or {}).get("webhook") or {}
        configs.append((obj, f"the conversion of {meta.name(obj)}", webhook.get("clientConfig") or {}, False))
    callees = {}
    for obj, title, config, is_required in configs:
        if named := config.get("service"):
            service = ObjectRef("Service", named["namespace"], named["name"])
            callee = _Callee(obj, service, named.get("port", 443), config.get("caBundle", ""), is_required)
            callees[ObjectRef.of(obj), title] = callee
    return callees


def _issued(state: State) -> dict[ObjectRef, JSONObject]:
    """Index the Certificates by their Secrets."""
    found = (one for one in state.all("Certificate") if isinstance(one.get("spec"), dict))
    return {ObjectRef("Secret", meta.namespace(one), str(one["spec"].get("secretName"))): one for one in found}


def _mounted_secrets(state: State, callee: _Callee) -> list[ObjectRef]:
    service = state.find(callee.service)
    used = (one for pod in (backend_samples(state, service) if service else ()) for one in references(pod))
    return sorted({one.target for one in used if one.target.kind == "Secret" and one.volume})


def _uncovered(state: State, secrets: list[ObjectRef], host: str) -> str:
    """Describe the Certificates of some Secrets, if there are any and none has the host."""
    certificates = list(filter(None, map(state.derived(_issued).get, secrets)))
    names = [str(name) for one in certificates for name in one["spec"].get("dnsNames") or ()]
    if not certificates or host_patterns(host) & set(names):
        return ""
    return f"{listing(map(ObjectRef.of, certificates))} is only for {listing(names)}"


def _misdirected(before: State, state: State) -> Iterator[Harm]:
    for (ref, title), callee in state.derived(_callees).items():
        service = state.find(callee.service)
        secrets = _mounted_secrets(state, callee)
        # ``traffic`` reports the Service of a required webhook, and the deleted one of an aggregated API.
        is_reported = callee.is_required and (ref.kind in WEBHOOK_KINDS or before.find(callee.service))
        if not service and not is_reported and state.has_read("Service", callee.service.namespace):
            yield harm("route", ref, f"{title} calls {callee.host}, which does not exist")
        if service and service["spec"].get("ports") and not service_port(service, callee.port):
            message = f"{title} calls port {callee.port}, which {callee.service} does not have"
            yield harm("route", ref, message, is_certain=callee.is_required)
        if evidence := _uncovered(state, secrets, callee.host):
            message = f"{title} calls {callee.host}, a name that its certificate lacks"
            is_verified = callee.is_required and ref.kind in WEBHOOK_KINDS and len(secrets) == 1
            yield harm("route", ref, message, evidence, is_certain=is_verified)
        namespace, _, name = meta.annotations(callee.owner).get(_INJECTED_FROM, "").partition("/")
        is_seen = state.all("Certificate") and state.has_read("Service", namespace)
        if name and is_seen and not state.get("Certificate", namespace, name):
            yield harm(
                "route", ref, f"its caBundle is to come from Certificate {namespace}/{name}, which does not exist"
            )


def _self_admitting(state: State) -> Iterator[Harm]:
    """Find the required webhooks that have to admit their own pods, and so cannot recover from an outage."""
    for obj in (one for kind in WEBHOOK_KINDS for one in state.all(kind)):
        for webhook in obj.get("webhooks") or ():
            ref = ObjectRef.of(obj)
            title = f"webhook {webhook['name']}"
            callee = state.derived(_callees).get((ref, title))
            is_selective = any(webhook.get(key) for key in ("namespaceSelector", "objectSelector", "matchConditions"))
            if (
                callee
                and callee.is_required
                and not is_selective
                and any(map(_admits_pods, webhook.get("rules") or ()))
            ):
                message = f"{title} must admit every pod, also its own: once it is down, no pod can be created"
                yield harm("route", ref, message, "It has failurePolicy Fail and no selector.")


def _admits_pods(rule: JSONObject) -> bool:
    wanted = {"apiGroups": "", "resources": "pods", "operations": "CREATE"}
    return all({"*", "*/*", name} & set(rule.get(field) or ()) for field, name in wanted.items())


def _mismatch(comparison: Comparison, old: _Callee, new: _Callee) -> str:
    before = comparison.before
    after = comparison.after
    secrets = _mounted_secrets(after, new)
    is_injected = any("inject-ca" in key for key in meta.annotations(new.owner))
    if is_injected or (new.owner.get("spec") or {}).get("insecureSkipTLSVerify"):
        return ""
    had = [(before.find(one) or {}).get("data") for one in _mounted_secrets(before, old)]
    is_kept = had == [(after.find(one) or {}).get("data") for one in secrets]
    is_issued = any(one in after.derived(_issued) for one in secrets)
    if old.host != new.host and is_kept and not is_issued and new.bundle in ("", old.bundle):
        return f"now calls {new.host}, but its certificate stays the same, and may only be for {old.host}"
    if old.bundle and not new.bundle:
        return "loses its caBundle, so calls fail until something fills it in"
    return ""


def _renamed_hosts(comparison: Comparison) -> Iterator[Harm]:
    written = set(comparison.written)
    for ref, old, new in comparison.edits("Ingress"):
        if any("cert-manager" in key or "acme" in key for key in meta.annotations(new)):
            continue
        former = {entry.get("secretName"): entry.get("hosts") or [] for entry in old["spec"].get("tls") or ()}
        for entry in new["spec"].get("tls") or ():
            secret = ObjectRef("Secret", ref.namespace, entry.get("secretName", ""))
            had = former.get(entry.get("secretName"))
            is_kept = secret.name and secret not in written and secret not in comparison.after.derived(_issued)
            for host in (host for host in entry.get("hosts") or () if had and host_patterns(host).isdisjoint(had)):
                evidence = _uncovered(comparison.after, [secret], host)
                if evidence or is_kept:
                    yield harm("route", ref, f"the certificate in {secret} may lack the new host {host}", evidence)

"""No controller serves an Ingress, its controller reports a fault, or its TLS Secret is missing or unusable."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.ingress_annotations import SHARED_HOSTS
from sextant._tools.diagnosis.findings import Code, Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import coded_as_reported, from_event, kubectl, listing, near_misses, shorten

_ADDRESS_SECONDS = 120
_CERTIFICATE_KEYS = ({"tls.crt", "tls.key"}, {"cert", "key"})  # Istio also reads the second pair
_DEFAULT = "ingressclass.kubernetes.io/is-default-class"
_ERROR_DOMAIN = "sextant.dev/"
_OTHER_HOST = f"Use another host, or have its owner's Ingress annotated with {SHARED_HOSTS}=true."
_STEPS = {
    "AccessClosed": "Correct the annotation or its Secret, or remove it to serve the Ingress without it.",
    "BadTLSSecret": "Recreate the Secret with: kubectl create secret tls",
    "CanaryNotServed": "Make it the only canary of an Ingress with the same namespace, host and path.",
    "InvalidPath": "Write the path in RE2's syntax, which has no lookahead and no back references.",
    "HostTaken": _OTHER_HOST,
    "TLSHostTaken": _OTHER_HOST,
    "TLSSecretNotShared": "Add that annotation to the Secret, or create a Secret in the Ingress's namespace.",
}


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for ingress in snapshot.all("Ingress"):
        addresses = (status_of(ingress).get("loadBalancer") or {}).get("ingress") or ()
        if not addresses:
            yield from _unserved(snapshot, ingress)
        errors = {port.get("error") for address in addresses for port in address.get("ports") or ()}
        if secret_findings := list(_secret_findings(snapshot, ingress)):
            errors.discard(_ERROR_DOMAIN + "BadTLSSecret")
        yield from secret_findings
        yield from (_reported(snapshot, ingress, error) for error in sorted(filter(None, errors)))


def _secret_findings(snapshot: Snapshot, ingress: JSONObject) -> Iterator[Finding]:
    ref = ObjectRef.of(ingress)
    for name in filter(None, (entry.get("secretName") for entry in ingress["spec"].get("tls") or ())):
        if snapshot.get("Secret", "istio-system", name):  # the gateway falls back on it, and reports if it cannot
            continue
        if snapshot.lacks("Secret", ref.namespace, name):
            secret = ObjectRef("Secret", ref.namespace, name)
            step = "Create the Secret, or check what should issue the certificate."
            cause = f"its TLS Secret {name} does not exist"
            yield Finding(ref, cause, step, near_misses(snapshot, secret)).coded(Code.BROKEN_REFERENCE)
        elif (keys := (snapshot.get("Secret", ref.namespace, name) or {}).get("data")) is not None and not any(
            pair <= set(keys) for pair in _CERTIFICATE_KEYS
        ):
            cause = f"its TLS Secret {name} lacks tls.crt or tls.key; its keys: {listing(keys)}"
            yield Finding(ref, cause, "Recreate the Secret with: kubectl create secret tls")


def _reported(snapshot: Snapshot, ingress: JSONObject, error: str) -> Finding:
    """Explain the ``error`` of a port in an Ingress's status by the latest event with that reason."""
    reason = error.removeprefix(_ERROR_DOMAIN)
    events = sorted(snapshot.events(ingress, reason), key=_write_order)[-1:]
    cause = shorten(events[0].get("message", "")) if events else f"its controller reports the error {error}"
    step = _STEPS.get(reason, "Check the Ingress controller.")
    finding = Finding(ObjectRef.of(ingress), cause, step, tuple(map(from_event, events)))
    return coded_as_reported(finding, events[0]) if events else finding


def _write_order(event: JSONObject) -> tuple[int, str]:
    """Sort key by resource version, since a timestamp does not order the events of one second."""
    version = event["metadata"].get("resourceVersion", "")
    return len(version), version


def _unserved(snapshot: Snapshot, ingress: JSONObject) -> Iterator[Finding]:
    ref = ObjectRef.of(ingress)
    classes = snapshot.all("IngressClass")
    name = ingress["spec"].get("ingressClassName")
    legacy = meta.annotations(ingress).get("kubernetes.io/ingress.class")
    age = snapshot.age_of(ingress)
    known = (Evidence("spec", f"IngressClasses: {listing(map(meta.name, classes))}"),)
    step = f"Install an Ingress controller, or name an existing class: {kubectl('edit', ref)}"
    latest = snapshot.events(ingress)[-1:]
    if latest and latest[0].get("type") == "Warning" and latest[0].get("reason") != "UnknownIngressClass":
        cause = shorten(latest[0].get("message", ""))
        finding = Finding(ref, cause, "Correct what the event names.", (from_event(latest[0]),), severity="warning")
        yield coded_as_reported(finding, latest[0])
    elif age < 5 or (latest and latest[0].get("type") != "Warning" and (classes or snapshot.events(ingress, "Sync"))):
        return  # a controller may be at work; GKE's has no IngressClass
    elif (wanted := name or legacy) and snapshot.lacks("IngressClass", "", wanted):
        cause = f"no controller serves it: IngressClass {wanted} does not exist"
        yield Finding(ref, cause, step, known, severity="error" if name else "warning").coded(Code.BROKEN_REFERENCE)
    elif (
        not wanted
        and snapshot.has_read("IngressClass")
        and all(meta.annotations(found).get(_DEFAULT) != "true" for found in classes)
    ):
        yield Finding(
            ref, "no controller serves it: it names no class, and none is the default", step, known, severity="warning"
        )
    elif age > _ADDRESS_SECONDS:
        yield Finding(
            ref, "no controller has given it an address", "Check the Ingress controller.", known, severity="info"
        )

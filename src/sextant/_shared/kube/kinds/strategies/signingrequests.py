"""Strategy of CertificateSigningRequest, with its status and approval subresources."""

import base64
from collections.abc import Iterator

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.validation import path_segment
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.generic import SPEC, Strategy
from sextant._shared.kube.kinds.strategies.trust import check_signer, pem_blocks

_VERDICTS = ("Approved", "Denied")
_FINAL = (*_VERDICTS, "Failed")
_CONDITIONS, _CERTIFICATE = Path("status", "conditions"), Path("status", "certificate")
_MIN_SECONDS = 600


class CertificateSigningRequestStrategy(Strategy):
    """Strategy of CertificateSigningRequest. The API server fills in the requester, and the spec is immutable."""

    name_check = staticmethod(path_segment)
    selectable_paths = ("spec.signerName",)
    resets_spec = True
    status_resets = ("conditions",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors, signer = checks.present(spec, ["usages"], SPEC), spec.get("signerName") or ""
        if problem := _request_problem(base64.b64decode(spec.get("request") or "")):
            errors.append(field.invalid(SPEC.child("request"), spec.get("request"), problem))
        errors += checks.duplicates((path, usage) for usage, path in checks.strings(spec, "usages", SPEC))
        errors += check_signer(signer, SPEC.child("signerName"))
        if signer == "kubernetes.io/legacy-unknown":
            text = "the legacy signerName is not allowed via this API version"
            errors.append(field.invalid(SPEC.child("signerName"), signer, text))
        if (seconds := spec.get("expirationSeconds")) is not None and seconds < _MIN_SECONDS:
            text = "may not specify a duration less than 600 seconds (10 minutes)"
            errors.append(field.invalid(SPEC.child("expirationSeconds"), seconds, text))
        return errors

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_update(new, old)
        new["spec"] = old.get("spec") or {}

    def set_timestamps(self, new: JSONObject, old: JSONObject | None, now: float) -> None:
        since = {
            (entry.get("type"), entry.get("status")): entry.get("lastTransitionTime")
            for entry in _conditions(old or {})
        }
        for condition in _conditions(new):
            if not condition.get("lastTransitionTime"):
                condition["lastTransitionTime"] = since.get((condition.get("type"), condition.get("status")))
        self.prepare_approval(new, meta.rfc3339(now))

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        """Preserve the Approved and Denied conditions, which only the approval subresource may set."""
        super().prepare_status_update(new, old)
        conditions = _conditions(new)
        for verdict in _VERDICTS:
            kept = [condition for condition in _conditions(old) if condition.get("type") == verdict]
            places = [position for position, condition in enumerate(conditions) if condition.get("type") == verdict]
            for position, condition in zip(places, kept, strict=True) if len(places) == len(kept) else ():
                conditions[position] = condition

    def prepare_approval(self, new: JSONObject, now: str) -> None:
        for condition in _conditions(new):
            condition["lastUpdateTime"] = condition.get("lastUpdateTime") or now
            condition["lastTransitionTime"] = condition.get("lastTransitionTime") or now

    def validate_approval(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        inherited = {str(error) for error in _check_conditions(old)}
        errors = [error for error in _check_conditions(new) if str(error) not in inherited]
        errors += [
            field.forbidden(_CONDITIONS, f'updates may not remove a condition of type "{kind}"')
            for kind in _FINAL
            if _types(new).count(kind) < _types(old).count(kind)
        ]
        return errors + self.validate_metadata_update(new, old)

    def validate_status_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = self.validate_approval(new, old) + [
            field.forbidden(_CONDITIONS, f'updates may not add a condition of type "{kind}"')
            for kind in _VERDICTS
            if _types(new).count(kind) > _types(old).count(kind)
        ]
        issued, former = ((request.get("status") or {}).get("certificate") or "" for request in (new, old))
        if issued and issued != former and (problem := _certificate_problem(base64.b64decode(issued))):
            errors.append(field.invalid(_CERTIFICATE, "<certificate data>", problem))
        if former and issued != former:
            errors.append(field.forbidden(_CERTIFICATE, "updates may not modify existing certificate content"))
        return errors


def _conditions(obj: JSONObject) -> list[JSONObject]:
    return (obj.get("status") or {}).get("conditions") or []


def _types(obj: JSONObject) -> list[str]:
    return [condition.get("type") or "" for condition in _conditions(obj)]


def _check_conditions(request: JSONObject) -> Iterator[FieldError]:
    conditions = checks.items(request.get("status") or {}, "conditions", Path("status"))
    for condition, path in conditions:
        yield from checks.present(condition, ["type"], path)
        allowed = ("True",) if condition.get("type") in _FINAL else ("False", "True", "Unknown")
        yield from checks.one_of(condition.get("status"), allowed, path.child("status"))
    if set(_VERDICTS) <= set(_types(request)):
        yield field.invalid(_CONDITIONS, "Denied", "Approved and Denied conditions are mutually exclusive")
    yield from checks.duplicates((path.child("type"), condition.get("type")) for condition, path in conditions)


def _request_problem(pem: bytes) -> str:
    kind, body = next(iter(pem_blocks(pem)), ("", ""))
    if kind != "CERTIFICATE REQUEST":
        return "PEM block type must be CERTIFICATE REQUEST"
    try:
        return "" if x509.load_der_x509_csr(base64.b64decode(body)).is_signature_valid else "invalid signature"
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return "must be a valid PKCS#10 certificate request"


def _certificate_problem(pem: bytes) -> str:
    for kind, body in (blocks := pem_blocks(pem)):
        if kind != "CERTIFICATE":
            return f'only CERTIFICATE PEM blocks are allowed, found "{kind}"'
        try:
            x509.load_der_x509_certificate(base64.b64decode(body))
        except ValueError, x509.InvalidVersion:
            return "x509: malformed certificate"
    return "" if blocks else "must contain at least one CERTIFICATE PEM block"

"""The kinds of ``cert-manager.io/v1``. The structs list the supported fields, and any other field is refused."""

import base64
from typing import Annotated, Any, Literal

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.durations import parse_nanoseconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._systems.kubernetes.controllers import conditions

GROUP = "cert-manager.io"
CERTIFICATES = ResourceType(GROUP, "v1", "certificates", "Certificate")
REQUESTS = ResourceType(GROUP, "v1", "certificaterequests", "CertificateRequest")
ISSUERS = ResourceType(GROUP, "v1", "issuers", "Issuer")
CLUSTER_ISSUERS = ResourceType(GROUP, "v1", "clusterissuers", "ClusterIssuer", namespaced=False)
STAND_IN = "Sextant's stand-in for cert-manager"
CERTIFICATE_NAME = f"{GROUP}/certificate-name"
ALLOW_INJECTION = f"{GROUP}/allow-direct-injection"

_MIN_DURATION_SECONDS = 3600
_MIN_RENEW_BEFORE_SECONDS = 300
_MAX_COMMON_NAME_BYTES = 64

Name = Annotated[str, msgspec.Meta(min_length=1)]


class NotReadyError(SextantError):
    """Why an object's condition Ready is False."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class _Fields(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    pass


class SelfSigned(_Fields, frozen=True):
    pass


class CA(_Fields, frozen=True):
    secret_name: Name


class IssuerSpec(_Fields, frozen=True):
    self_signed: SelfSigned | None = None
    ca: CA | None = None

    def __post_init__(self) -> None:
        if (self.self_signed is None) == (self.ca is None):
            raise ValueError("exactly one of selfSigned and ca must be set")


class IssuerRef(_Fields, frozen=True):
    name: Name
    kind: Literal["", "Issuer", "ClusterIssuer"] = ""
    group: Literal["", "cert-manager.io"] = ""


class Subject(_Fields, frozen=True):
    countries: tuple[str, ...] = ()
    provinces: tuple[str, ...] = ()
    localities: tuple[str, ...] = ()
    street_addresses: tuple[str, ...] = ()
    postal_codes: tuple[str, ...] = ()
    organizations: tuple[str, ...] = ()
    organizational_units: tuple[str, ...] = ()
    serial_number: str = ""


class PrivateKey(_Fields, frozen=True):
    algorithm: Literal["RSA", "ECDSA", "Ed25519"] = "RSA"
    size: int = 0
    encoding: Literal["PKCS1", "PKCS8"] = "PKCS1"
    rotation_policy: Literal["Always", "Never"] = "Always"

    def __post_init__(self) -> None:
        if self.algorithm == "RSA" and self.size and not 2048 <= self.size <= 8192:
            raise ValueError(f"size {self.size} must be between 2048 and 8192 for RSA")
        if self.algorithm == "ECDSA" and self.size not in {0, 256, 384, 521}:
            raise ValueError(f"size {self.size} must be 256, 384 or 521 for ECDSA")


class SecretTemplate(_Fields, frozen=True):
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    annotations: dict[str, str] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        for key in self.annotations:
            if key.startswith(f"{GROUP}/") and key != ALLOW_INJECTION:
                raise ValueError(f"{key}: {GROUP}/* annotations are not allowed")


class CertificateSpec(_Fields, frozen=True):
    secret_name: Name
    issuer_ref: IssuerRef
    common_name: str = ""
    subject: Subject = Subject()
    dns_names: tuple[str, ...] = ()
    ip_addresses: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()
    email_addresses: tuple[str, ...] = ()
    is_ca: bool = msgspec.field(default=False, name="isCA")
    usages: tuple[str, ...] = ()
    private_key: PrivateKey = PrivateKey()
    duration: str = "2160h"
    renew_before: str = ""
    renew_before_percentage: Annotated[int, msgspec.Meta(gt=0, lt=100)] | None = None
    secret_template: SecretTemplate = msgspec.field(default_factory=SecretTemplate)
    revision_history_limit: Annotated[int, msgspec.Meta(gt=0)] = 1
    """Any limit holds, since no CertificateRequest is kept."""

    def __post_init__(self) -> None:
        if not (self.common_name or self.dns_names or self.ip_addresses or self.uris or self.email_addresses):
            raise ValueError("at least one of commonName, dnsNames, ipAddresses, uris and emailAddresses must be set")
        if len(self.common_name.encode()) > _MAX_COMMON_NAME_BYTES:
            raise ValueError(f"commonName may not be more than {_MAX_COMMON_NAME_BYTES} bytes")
        if self.duration_seconds < _MIN_DURATION_SECONDS:
            raise ValueError(f"duration {self.duration} must be at least 1h")
        if self.renew_before and self.renew_before_percentage:
            raise ValueError("renewBefore and renewBeforePercentage cannot both be set")
        if not _MIN_RENEW_BEFORE_SECONDS <= self.renew_before_seconds <= self.duration_seconds - 1:
            raise ValueError(f"renewBefore must be at least 5m, and less than the duration {self.duration}")

    @property
    def duration_seconds(self) -> float:
        return parse_nanoseconds(self.duration) / 1e9

    @property
    def renew_before_seconds(self) -> float:
        if self.renew_before:
            return parse_nanoseconds(self.renew_before) / 1e9
        if self.renew_before_percentage:
            return self.duration_seconds * self.renew_before_percentage / 100
        return self.duration_seconds / 3


def spec_of[S: _Fields](obj: JSONObject, kind: type[S]) -> S:
    """Return an object's spec. Raise NotReadyError, with the field's name, if it is invalid or not supported."""
    try:
        return msgspec.convert(_without_nulls(obj.get("spec")), kind)
    except msgspec.ValidationError as error:
        problem = str(error).replace("Object contains unknown field", "it does not support").replace("`$", "`spec")
        raise NotReadyError("Refused", f"{STAND_IN} refuses the spec: {problem}") from error


def _without_nulls(value: Any) -> Any:
    """Drop null fields, as the schemas of the real CRDs do."""
    if not isinstance(value, dict):
        return value
    return {key: _without_nulls(inner) for key, inner in value.items() if inner is not None}


def secret_name_of(certificate: JSONObject) -> str:
    """Return ``spec.secretName``, also of a Certificate that is refused."""
    return str((certificate.get("spec") or {}).get("secretName") or "")


def secret_value(secret: JSONObject | None, key: str) -> bytes:
    """Return the decoded value of a key, which is empty if the key or the Secret is missing."""
    data = (secret or {}).get("data") or {}
    return base64.b64decode(data.get(key) or "")


def ready_conditions(obj: JSONObject, status: str, reason: str, message: str, now: float) -> list[JSONObject]:
    """Return the conditions of ``obj`` with Ready set for its current generation."""
    ready = conditions.make("Ready", status, reason, message, now) | {"observedGeneration": meta.generation(obj)}
    return conditions.with_condition((obj.get("status") or {}).get("conditions"), ready)

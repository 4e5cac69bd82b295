"""The fields of the served kinds that the generator does not honour.

A field that would narrow what an object matches or trusts is refused, since the object would otherwise reach further
than its author meant. The others only tune a proxy or loosen a check; they are accepted with a warning.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.settings import CIPHER_SUITE
from sextant._systems.mesh.model.workloads import INSTANCE_METADATA
from sextant._systems.mesh.validation.schemas import fields_of

REFUSED: Final = {
    "EnvoyFilter": ("transportSocket", "waypoint"),
    "VirtualService": ("exponentialDelay", "http2Error", "sourceSubnet"),
    "WasmPlugin": ("verificationKey",),
}
"""Field names by kind."""
WITHOUT_EFFECT: Final = {
    "BackendTLSPolicy": ("options",),
    "DestinationRule": (
        *("backendUtilization", "budgetInterval", "failurePercentageThreshold", "http2KeepAlive"),
        *("outlierDetectionHttpErrorCodes", "zoneAwareLbSetting"),
    ),
    "EnvoyFilter": ("listener.portName",),
    "Gateway": ("defaultEndpoint", "insecureSkipVerify", "targetPort", "tlsCertificates.caCertificates"),
    "ProxyConfig": ("image",),
    "RequestAuthentication": ("timeout",),
    "ServiceEntry": ("network",),
    "Sidecar": (
        *("http2KeepAlive", "httpsRedirect", "insecureSkipVerify", "targetPort", "tlsCertificates.caCertificates"),
        "h2UpgradePolicy",
    ),
    "Telemetry": ("reportingInterval", "disableContextPropagation", "enableIstioTags", "useRequestIdForTraceSampling"),
    "WorkloadEntry": ("network",),
}
"""Field names by kind. ``PARENT.NAME`` stands for the field in that parent only."""
_CLIENT_CHECKS: Final = frozenset({"subjectAltNames", "verifyCertificateHash", "verifyCertificateSpki"})
_TLS_MODE: Final = "gateway.istio.io/tls-terminate-mode"
_TLS_SUITES: Final = "gateway.istio.io/tls-cipher-suites"
_WAYPOINT_TARGETS: Final = ("Service", "ServiceEntry")
_TARGETING: Final = ("AuthorizationPolicy", "EnvoyFilter", "RequestAuthentication", "Telemetry", "WasmPlugin")


def refusals(config: Config) -> Iterator[str]:
    """Yield ``PATH: REASON`` for each field of a schema-valid object that makes it unusable here."""
    for path, name, value in fields_of(config):
        if name in REFUSED.get(config.kind, ()) or (config.kind, name, value) == ("EnvoyFilter", "context", "WAYPOINT"):
            yield f"{path}: not supported"
        elif name.startswith("targetRef") and config.kind in _TARGETING and value["kind"] in _WAYPOINT_TARGETS:
            yield f"{path}: a {value['kind']} as target needs a waypoint, which is not supported; use a selector"
        elif (config.kind, name) == ("EnvoyFilter", "metadata"):
            keys = sorted(value.keys() & INSTANCE_METADATA)
            yield from (f"{path}[{key}]: not supported, as replicas share their configuration" for key in keys)


def without_ignored(kind: str, spec: JSONMapping) -> JSONObject | None:
    """Return a spec without the refused parts that Istio accepts and its sidecars and gateways ignore.

    Returns None if it targets only waypoints, and so applies to no proxy. ``spec`` may be malformed.
    """
    kept = dict(spec)
    if kind == "VirtualService":
        for section in spec.keys() & {"tcp", "tls"}:
            kept[section] = _without_field(spec[section], "sourceSubnet")
    if kind == "EnvoyFilter" and isinstance(patches := spec.get("configPatches"), list):
        kept["configPatches"] = [patch for patch in patches if _field(_field(patch, "match"), "context") != "WAYPOINT"]
    targets = spec.get("targetRefs") or [spec.get("targetRef")]
    if kind not in _TARGETING or not isinstance(targets, list):
        return kept
    others = [target for target in targets if _field(target, "kind") not in _WAYPOINT_TARGETS]
    if others == targets:
        return kept
    return kept | {"targetRefs": others} if others else None


def _field(value: object, name: str) -> object:
    return value.get(name) if isinstance(value, dict) else None


def _without_field(value: object, name: str) -> object:
    if isinstance(value, dict):
        return {key: _without_field(inner, name) for key, inner in value.items() if key != name}
    return [_without_field(inner, name) for inner in value] if isinstance(value, list) else value


def warnings(config: Config) -> list[str]:
    """Return a message for each field of a schema-valid object that has no effect."""
    paths = (found for field in fields_of(config) for found in _idle(config.kind, *field))
    return [f"{path} is not supported and has no effect" for path in paths]


def _idle(kind: str, path: str, name: str, value: Any) -> Iterator[str]:
    names, qualified = WITHOUT_EFFECT.get(kind, ()), re.sub(r"\[\d+]", "", path).split(".")[-2:]
    is_listed = name in names or ".".join(qualified) in names
    if is_listed or (name == "cipherSuites" and not CIPHER_SUITE.fullmatch(value)):
        yield path
    elif kind == "RequestAuthentication" and name.startswith("targetRef") and value["kind"] == "GatewayClass":
        yield f"{path} of the kind GatewayClass"
    elif name == "options":
        yield from (f"{path}[{key}]" for key in value if key not in (_TLS_MODE, _TLS_SUITES))
        if value.get(_TLS_MODE) == "ISTIO_MUTUAL" and _TLS_SUITES in value:
            yield f"{path}[{_TLS_SUITES}] with ISTIO_MUTUAL"
    elif name == "tls" and kind in ("Gateway", "Sidecar") and "MUTUAL" not in value.get("mode", ""):
        yield from (f"{path}.{key} without a mutual mode" for key in sorted(value.keys() & _CLIENT_CHECKS))

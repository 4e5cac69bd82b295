"""Fail-closed defaults, which replace an invalid object that restricts traffic and has no earlier valid version."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate.authn import NOBODYS_KEY
from sextant._systems.mesh.model.config import walk
from sextant._systems.mesh.model.kinds import GATEWAY_API
from sextant._systems.mesh.model.push_context import SCOPE
from sextant._systems.mesh.validation.unsupported import without_ignored

_KEY_SOURCES: Final = ("jwks", "jwksUri", "jwks_uri")
_SIDECAR_FIELDS: Final = frozenset(
    {"egress", "inboundConnectionPool", "ingress", "outboundTrafficPolicy", "workloadSelector"}
)
_REQUIRED: Final = {"WasmPlugin": {"url": "oci://registry.invalid/module"}}
_MAX_RULES: Final = 512
_NOWHERE: Final = "unix:///dev/null"  # not a socket, so every connection is refused
type IsValid = Callable[[JSONMapping], bool]


def stand_in(kind: str, spec: JSONMapping, is_valid: IsValid) -> JSONObject | None:
    """Return the fail-closed spec that replaces an invalid security policy's ``spec``, or None if none is needed.

    ``is_valid`` tests whether a candidate spec is valid. The result applies to the selected workloads, or to the whole
    namespace if the selector is invalid. An object that is refused only for parts which Istio ignores stays in force
    without them.
    """
    if (heeded := without_ignored(kind, spec)) is None:
        return None
    return heeded if heeded != spec and is_valid(heeded) else _closed(kind, heeded, is_valid)


def _closed(kind: str, spec: JSONMapping, is_valid: IsValid) -> JSONObject | None:
    if kind == "Sidecar":
        return _sidecar(spec, is_valid)
    if kind == "DestinationRule":
        return _destination_rule(spec, is_valid)
    if kind not in _STRICT or spec.get("action") == "AUDIT":
        return None
    scope = {key: spec[key] if key == "selector" else _regrouped(spec[key]) for key in SCOPE if key in spec}
    return (scope if is_valid(scope | _REQUIRED.get(kind, {})) else {}) | _STRICT[kind](spec, is_valid)


def _regrouped(targets: object) -> object:
    """Return one target or a list of them in Gateway API's group, the only one that a valid target can have.

    Istio attaches a policy to nothing through a target of another group, so closing the named gateway is enough.
    """
    if isinstance(targets, list):
        return [_regrouped(target) for target in targets]
    return targets | {"group": GATEWAY_API} if isinstance(targets, dict) else targets


def _rules(spec: JSONMapping, key: str) -> list[Any]:
    """Return the list of rules in the field ``key`` of a policy's spec.

    If the field is not a list or is too long, the result is ``[None]``, which stands for one invalid rule.
    """
    rules = spec.get(key, [])
    return rules if isinstance(rules, list) and len(rules) <= _MAX_RULES else [None]


def _authorization(spec: JSONMapping, is_valid: IsValid) -> JSONObject:
    """Return the fail-closed replacement for an invalid AuthorizationPolicy spec.

    An ALLOW policy keeps only the rules that pass ``is_valid``. A policy that may have been meant as DENY denies all
    requests.
    """
    if spec.get("action") == "ALLOW" or spec.keys() <= {*SCOPE, "rules"}:
        valid = [rule for rule in _rules(spec, "rules") if is_valid({**spec, "rules": [rule]})]
        return {"rules": valid if is_valid({"rules": valid}) else []}
    is_idle = not spec.get("rules") and spec.get("action") in ("DENY", "CUSTOM") and is_valid({**spec, "rules": [{}]})
    return {"action": "DENY", "rules": [] if is_idle else [{}]}


def _request_authentication(spec: JSONMapping, is_valid: IsValid) -> JSONObject:
    """Return a fail-closed RequestAuthentication, in which an invalid rule accepts no token."""
    rules, nobody = [], {"jwks": NOBODYS_KEY}
    for rule in _rules(spec, "jwtRules") or [None]:
        keyless = {key: rule[key] for key in rule if key not in _KEY_SOURCES} if isinstance(rule, dict) else {}
        rules.append(
            next(
                (fallback for fallback in (rule, keyless | nobody) if is_valid({**spec, "jwtRules": [fallback]})),
                nobody,
            )
        )
    return {"jwtRules": rules if is_valid({"jwtRules": rules}) else [nobody]}


def _valid_fields(spec: JSONMapping, keys: Iterable[str], is_valid: IsValid) -> JSONObject:
    return {key: spec[key] for key in keys if key in spec and is_valid({key: spec[key]})}


def _sidecar(spec: JSONMapping, is_valid: IsValid) -> JSONObject:
    """Return a fail-closed Sidecar.

    Invalid egress listeners import nothing, an invalid policy is REGISTRY_ONLY, and invalid ingress listeners that ask
    for TLS close their ports.
    """
    kept = _valid_fields(spec, ("workloadSelector", "ingress", "outboundTrafficPolicy"), is_valid)
    if "workloadSelector" in spec and "workloadSelector" not in kept:
        # it now reaches the whole namespace, so it must grant nothing
        return {"outboundTrafficPolicy": {"mode": "REGISTRY_ONLY"}, "egress": [{"hosts": ["~/*"]}]}
    closed: JSONObject = {}
    # an unknown field may be a misspelling of the policy
    if "outboundTrafficPolicy" in spec or not spec.keys() <= _SIDECAR_FIELDS:
        closed["outboundTrafficPolicy"] = {"mode": "REGISTRY_ONLY"}
    if spec.get("egress", []) != [] or not spec.keys() <= _SIDECAR_FIELDS:
        closed["egress"] = _egress(spec, is_valid) or [{"hosts": ["~/*"]}]
    if ingress := _ingress(spec, is_valid):
        closed["ingress"] = ingress
    return closed | kept


def _egress(spec: JSONMapping, is_valid: IsValid) -> list[JSONObject]:
    """Return a Sidecar's valid egress listeners, and one that imports nothing for each invalid one's port."""
    valid: list[JSONObject] = []
    closed: list[JSONObject] = []
    for listener in _rules(spec, "egress"):
        match listener:
            case _ if is_valid({"egress": [listener]}):
                valid.append(listener)
            case {"port": {"number": number}}:
                closed.append({"port": {"number": number}, "hosts": ["~/*"]})
    # of several listeners for a port, the first sets the address and protocol
    return valid + [listener for listener in closed if is_valid({"egress": [listener]})]


def _ingress(spec: JSONMapping, is_valid: IsValid) -> list[JSONObject]:
    """Return a Sidecar's valid ingress listeners, and one that leads nowhere for each invalid one that asks for TLS."""
    valid, closed = [], []
    for listener in _rules(spec, "ingress"):
        match listener:
            case _ if is_valid({"ingress": [listener]}):
                valid.append(listener)
            case {"tls": _, "port": {"number": number}}:
                closed.append({"port": {"number": number, "protocol": "TCP"}, "defaultEndpoint": _NOWHERE})
    # of several listeners for a port, the last counts
    return valid + [listener for listener in closed if is_valid({"ingress": [listener]})]


def _destination_rule(spec: JSONMapping, is_valid: IsValid) -> JSONObject | None:
    """Return a rule that keeps plain text from a host that an invalid DestinationRule asks TLS for, or else None.

    It demands the mesh's mutual TLS, which a server outside the mesh cannot complete.
    """
    modes = (value.get("mode") for _, name, value in walk(spec) if name == "tls" and isinstance(value, Mapping))
    closed = {"host": spec.get("host"), "trafficPolicy": {"tls": {"mode": "ISTIO_MUTUAL"}}}
    if all(mode in (None, "DISABLE") for mode in modes) or not is_valid(closed):
        return None
    return closed | _valid_fields(spec, ("exportTo", "workloadSelector"), lambda field: is_valid(closed | dict(field)))


_STRICT: Final[dict[str, Callable[[JSONMapping, IsValid], JSONObject]]] = {
    "AuthorizationPolicy": _authorization,
    "RequestAuthentication": _request_authentication,
    "WasmPlugin": lambda spec, _is_valid: {  # no module can be had from this URL
        "url": "file://",
        "failStrategy": "FAIL_OPEN" if spec.get("failStrategy") == "FAIL_OPEN" else "FAIL_CLOSE",
    },
    "PeerAuthentication": lambda _spec, _is_valid: {"mtls": {"mode": "STRICT"}},
}

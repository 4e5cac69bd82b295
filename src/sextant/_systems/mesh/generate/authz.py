"""Translates AuthorizationPolicy to Envoy RBAC filters: CUSTOM, then AUDIT, DENY and ALLOW.

On non-HTTP connections, an ALLOW rule with HTTP conditions never matches, and a DENY rule ignores those conditions.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, cast

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate.authn import claim_matcher, claim_path
from sextant._systems.mesh.generate.envoy import cidr, duration, extension, glob, regex
from sextant._systems.mesh.generate.schema import (
    AuthorizationService,
    ExtAuthz,
    Extension,
    HeaderValue,
    HttpRBAC,
    ListStringMatcher,
    MetadataMatcher,
    NetworkRBAC,
    Permission,
    Policy,
    Principal,
    RBACRules,
    RequestMatch,
    StringMatcher,
    ValueMatcher,
)
from sextant._systems.mesh.generate.telemetry import grpc_service, provider_cluster
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.hosts import covers
from sextant._systems.mesh.model.policies import applying_to, targets_gateway
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import PROXYLESS, Workload

_FIELDS: Final = {
    "principals": "source.principal",
    "requestPrincipals": "request.auth.principal",
    "namespaces": "source.namespace",
    "serviceAccounts": "source.serviceAccount",
    "trustDomains": "source.trustDomain",
    "ipBlocks": "source.ip",
    "remoteIpBlocks": "remote.ip",
    "hosts": "request.host",
    "methods": "request.method",
    "paths": "request.path",
    "ports": "destination.port",
}
_OF_PERMISSIONS: Final = ("destination.", "connection.", "experimental.")
_CLAIMS: Final = {"request.auth.audiences": "aud", "request.auth.presenter": "azp"}
_MAX_SLASHES: Final = 32


class _Condition(NamedTuple):
    key: str
    values: Sequence[str]
    not_values: Sequence[str]


def rbac_filters(world: World, workload: Workload, *, is_http: bool) -> list[Extension]:
    filters = []
    for action, effect in (("AUDIT", "LOG"), ("DENY", "DENY"), ("ALLOW", "ALLOW")):
        fields: HttpRBAC = {}
        for config in _with_action(world, workload, action):
            empty: RBACRules = {"action": effect, "policies": {}}
            rules = (
                fields.setdefault("shadow_rules", empty) if _is_dry_run(config) else fields.setdefault("rules", empty)
            )
            rules["policies"] |= policies(world, config, is_http=is_http)
        if fields:
            filters.append(
                _rbac(fields | {"shadow_rules_stat_prefix": f"istio_dry_run_{action.lower()}_"}, is_http=is_http)
            )
    return filters


def custom_filters(world: World, workload: Workload, *, is_http: bool) -> Iterator[Extension]:
    """Yield the ``ext_authz`` filters of CUSTOM policies.

    Without a usable provider, or with conflicting ones, matching requests are denied.
    """
    has_conflict = bool(conflicting_providers(world, workload))
    by_provider: dict[str, dict[str, Policy]] = {}
    for config in _with_action(world, workload, "CUSTOM"):
        if not _is_dry_run(config):
            by_provider.setdefault(config.spec["provider"]["name"], {}).update(policies(world, config, is_http=is_http))
    layer = "http" if is_http else "network"
    for name, found in sorted(by_provider.items()):
        rules, prefix = RBACRules(action="DENY", policies=found), f"istio_ext_authz_{name}_"
        authorizer = _authorizer(world.settings.provider(name), is_http=is_http)
        if has_conflict or authorizer is None or workload.type == PROXYLESS:  # gRPC has no filter that asks
            yield _rbac({"rules": rules}, is_http=is_http)
            continue
        yield _rbac({"shadow_rules": rules, "shadow_rules_stat_prefix": prefix}, is_http=is_http)
        matched: MetadataMatcher = {
            "filter": f"envoy.filters.{layer}.rbac",
            "path": [{"key": f"{prefix}shadow_engine_result"}],
            "value": {"string_match": {"exact": "denied"}},
        }
        yield extension(
            f"filters.{layer}.ext_authz.v3.ExtAuthz", **ExtAuthz(filter_enabled_metadata=matched, **authorizer)
        )


def conflicting_providers(world: World, workload: Workload) -> list[str]:
    """Return a workload's CUSTOM providers if it has more than the mesh allows. As in Istio, dry runs count."""
    names = sorted({config.spec["provider"]["name"] for config in _with_action(world, workload, "CUSTOM")})
    return names if len(names) > 1 and not world.settings.enable_multiple_custom_authz_providers else []


def _is_dry_run(config: Config) -> bool:
    return config.annotations.get("istio.io/dry-run") in ("1", "t", "T", "true", "True", "TRUE")


def _with_action(world: World, workload: Workload, action: str) -> list[Config]:
    """Return a workload's policies with an action.

    Istio attaches a GatewayClass's policies only to waypoints. So that they add no grants to those that Istio would
    enforce, its ALLOW policies count only for a gateway without another.
    """
    found = [
        policy
        for policy in applying_to(world, "AuthorizationPolicy", workload)
        if policy.spec.get("action", "ALLOW") == action
    ]
    own = [policy for policy in found if not policy.targets or targets_gateway(policy, workload)]
    return own if action == "ALLOW" and not all(map(_is_dry_run, own)) else found


def _rbac(fields: HttpRBAC, *, is_http: bool) -> Extension:
    if is_http:
        return extension("filters.http.rbac.v3.RBAC", **fields)
    return extension("filters.network.rbac.v3.RBAC", **NetworkRBAC(stat_prefix="tcp.", **fields))


def _authorizer(provider: JSONMapping, *, is_http: bool) -> ExtAuthz | None:
    spec = provider.get("envoyExtAuthzGrpc") or (is_http and provider.get("envoyExtAuthzHttp"))
    if not spec:
        return None
    timeout = duration(spec.get("timeout", "600s"))
    fields: ExtAuthz = {
        "stat_prefix": "mesh",
        "transport_api_version": "V3",
        "failure_mode_allow": spec.get("failOpen"),
    }
    if is_http:
        fields |= {
            "status_on_error": {"code": int(spec.get("statusOnError", 403))},
            "with_request_body": spec.get("includeRequestBodyInCheck"),
            "clear_route_cache": spec.get("clearRouteCache"),
        }
    if "envoyExtAuthzGrpc" in provider:
        return fields | {"grpc_service": grpc_service(spec) | {"timeout": timeout}}

    def names(key: str) -> ListStringMatcher | None:
        return {"patterns": [_wildcard(name) | {"ignore_case": True} for name in spec[key]]} if spec.get(key) else None

    added: list[HeaderValue] = [
        {"key": key, "value": value} for key, value in spec.get("includeAdditionalHeadersInCheck", {}).items()
    ]
    service: AuthorizationService = {
        "server_uri": {"uri": f"http://{spec['service']}", "cluster": provider_cluster(spec), "timeout": timeout},
        "path_prefix": spec.get("pathPrefix"),
        "authorization_request": {"headers_to_add": added},
        "authorization_response": {
            "allowed_upstream_headers": names("headersToUpstreamOnAllow"),
            "allowed_client_headers": names("headersToDownstreamOnDeny"),
            "allowed_client_headers_on_success": names("headersToDownstreamOnAllow"),
        },
    }
    return fields | {
        "http_service": service,
        "allowed_headers": names("includeRequestHeadersInCheck") or names("includeHeadersInCheck"),
    }


def policies(world: World, config: Config, *, is_http: bool) -> dict[str, Policy]:
    """Translate an AuthorizationPolicy's rules to Envoy RBAC policies, named as Istio names them.

    Raises:
        ValueError: a condition has an unknown key or a malformed value.

    """
    found: dict[str, Policy] = {}
    for index, rule in enumerate(config.spec.get("rules", ())):
        when = [
            _Condition(condition["key"], condition.get("values", ()), condition.get("notValues", ()))
            for condition in rule.get("when", ())
        ]
        of_target = [condition for condition in when if condition.key.startswith(_OF_PERMISSIONS)]
        of_source = [condition for condition in when if not condition.key.startswith(_OF_PERMISSIONS)]
        sources = [[*_conditions(source.get("source", {})), *of_source] for source in rule.get("from") or [{}]]
        targets = [[*_conditions(operation.get("operation", {})), *of_target] for operation in rule.get("to") or [{}]]
        if not is_http:
            kept = [
                [[one for one in alternative if not one.key.startswith("request.")] for alternative in side]
                for side in (sources, targets)
            ]
            if kept != [sources, targets] and config.spec.get("action", "ALLOW") == "ALLOW":
                continue
            sources, targets = kept
        found[f"ns[{config.namespace}]-policy[{config.name}]-rule[{index}]"] = {
            "principals": [_principal(world, config, source) for source in sources],
            "permissions": [_permission(world, config, target) for target in targets],
        }
    return found


def _conditions(holder: JSONMapping) -> Iterator[_Condition]:
    for field, key in _FIELDS.items():
        condition = _Condition(key, holder.get(field, ()), holder.get(f"not{field[0].upper()}{field[1:]}", ()))
        if condition.values or condition.not_values:
            yield condition


def _terms(world: World, config: Config, conditions: Sequence[_Condition]) -> Iterator[tuple[str, list[str], bool]]:
    """Flatten an AuthorizationPolicy rule's conditions to (attribute, values, is negated) tuples.

    The values are alternatives: one of them must match, or none if the tuple is negated.
    """
    for key, values, not_values in conditions:
        if key.startswith("request.auth.") and config.spec.get("action") == "CUSTOM":
            raise ValueError(f"{key} is not supported with CUSTOM, which is decided before tokens are read")
        for is_negated, given in ((False, values), (True, not_values)):
            if "" in given:
                raise ValueError(f"empty value not allowed, found in {key}")
            if given:
                yield key, [alias for value in given for alias in _aliases(world, key, value)], is_negated


def _principal(world: World, config: Config, conditions: Sequence[_Condition]) -> Principal:
    terms: list[Principal] = []
    for key, values, is_negated in _terms(world, config, conditions):
        grants = (config.spec.get("action", "ALLOW") == "ALLOW") != is_negated
        matchers = [
            _request_principal(value, grants=grants)
            if key == "request.auth.principal"
            else _source_matcher(key, value, config.namespace)
            for value in values
        ]
        either: Principal = {"or_ids": {"ids": matchers}}
        terms.append({"not_id": either} if is_negated else either)
    return {"and_ids": {"ids": terms or [{"any": True}]}}


def _permission(world: World, config: Config, conditions: Sequence[_Condition]) -> Permission:
    terms: list[Permission] = []
    for key, values, is_negated in _terms(world, config, conditions):
        either: Permission = {"or_rules": {"rules": [_target_matcher(key, value) for value in values]}}
        terms.append({"not_rule": either} if is_negated else either)
    return {"and_rules": {"rules": terms or [{"any": True}]}}


def _aliases(world: World, key: str, value: str) -> list[str]:
    """Expand an AuthorizationPolicy principal ``value`` to one value per trust domain alias.

    ``key`` is the condition's attribute, such as ``source.principal``. ``cluster.local`` stands for the mesh's trust
    domain.
    """
    domains = world.settings.trust_domains
    domain, slash, rest = value.partition("/")
    if key == "source.principal" and domain != "*" and domain.startswith("*") and value.count("/") == 4:
        return [
            value,
            *(f"{trust_domain}/{rest}" for trust_domain in domains if any(covers(domain, own) for own in domains)),
        ]
    is_ours = key in ("source.principal", "source.trustDomain") and domain in (*domains, "cluster.local")
    return [domain + slash + rest for domain in domains] if is_ours else [value]


def _wildcard(value: str) -> StringMatcher:
    if value == "*":
        return regex(".+")
    return (
        {"suffix": value[1:]}
        if value.startswith("*")
        else {"prefix": value[:-1]}
        if value.endswith("*")
        else {"exact": value}
    )


def _source_matcher(key: str, value: str, namespace: str) -> Principal:
    if key in _CLAIMS:
        return {"metadata": claim_matcher([_CLAIMS[key]], _wildcard(value))}
    if found := re.fullmatch(r"request\.auth\.claims((?:\[[^]]+\])+)", key):
        return {"metadata": claim_matcher(claim_path(found[1]), _wildcard(value))}
    if found := re.fullmatch(r"request\.headers\[([^]\s\0]+)\]", key):
        if value == "*":
            return {"header": {"name": found[1], "present_match": True}}
        return {"header": {"name": found[1], "string_match": _wildcard(value)}}
    match key:
        case "source.ip":
            return {"direct_remote_ip": cidr(value)}
        case "remote.ip":
            return {"remote_ip": cidr(value)}
        case "source.principal" | "source.namespace" | "source.serviceAccount" | "source.trustDomain":
            return {"authenticated": {"principal_name": _peer(key, value, namespace)}}
    return cast("Principal", _request_matcher(key, value))


def _target_matcher(key: str, value: str) -> Permission:
    if found := re.fullmatch(r"experimental\.(envoy\.filters\.[^[]+)\[([^]]+)\]", key):
        return {"metadata": {"filter": found[1], "path": [{"key": found[2]}], "value": _noted_value(value)}}
    match key:
        case "destination.ip":
            return {"destination_ip": cidr(value)}
        case "connection.sni":
            return {"requested_server_name": _wildcard(value)}
        case "destination.port":
            if not value.isdecimal() or int(value) > 65535:
                raise ValueError(f"invalid port {value!r}")
            return {"destination_port": int(value)}
    return cast("Permission", _request_matcher(key, value))


def _request_matcher(key: str, value: str) -> RequestMatch:
    match key:
        case "request.host":
            return {"header": {"name": ":authority", "string_match": _wildcard(value) | {"ignore_case": value != "*"}}}
        case "request.method":
            return {"header": {"name": ":method", "string_match": _wildcard(value)}}
        case "request.path":
            return {"url_path": {"path": _path(value)}}
    raise ValueError(f"unknown attribute {key!r}")


def _noted_value(value: str) -> ValueMatcher:
    """Convert an AuthorizationPolicy condition value to an Envoy matcher for filter metadata.

    A value in brackets, ``[x]``, matches a list that contains ``x``.
    """
    if value.startswith("[") and value.endswith("]"):
        return {"list_match": {"one_of": {"string_match": _wildcard(value[1:-1])}}}
    return {"string_match": _wildcard(value)}


def _path(value: str) -> StringMatcher:
    if not re.search(r"[{}]", value):
        return _wildcard(value)
    literals = (part for part in value.split("/") if part not in ("{*}", "{**}"))
    if any(re.search(r"[{}*?]", literal) for literal in literals) or "{" in value.partition("{**}")[2]:
        raise ValueError(f"invalid path template {value!r}: the operators are whole segments, {{*}} and a last {{**}}")
    return regex(re.escape(value).replace(r"\{\*\*\}", ".*").replace(r"\{\*\}", "[^/]+"))


def _peer(key: str, value: str, namespace: str) -> StringMatcher:
    if key == "source.principal":
        return _wildcard(value if value.startswith("*") else f"spiffe://{value}")
    if key == "source.serviceAccount":
        if not re.fullmatch(r"([^/*]+/)?[^/*]+", value):
            raise ValueError(f"the service account {value!r} is not NAME or NAMESPACE/NAME, without wildcards")
        home, _, account = value.rpartition("/")
        return regex(f"spiffe://.+/ns/{re.escape(home or namespace)}/(.+/)?sa/{re.escape(account)}(/.+)?")
    if key == "source.trustDomain" and "/" in value:
        raise ValueError(f"the trust domain {value!r} must not contain '/'")
    return regex(("spiffe://[^/]+/ns/" if key == "source.namespace" else "spiffe://") + glob(value, "[^/]*") + "/.*")


def _request_principal(value: str, *, grants: bool) -> Principal:
    """Convert a ``requestPrincipals`` value, ``ISSUER/SUBJECT``, to an Envoy RBAC principal that matches JWT claims.

    Both parts may contain slashes. A value that ``grants`` access is split at its last one, as in Istio, so that no
    other issuer can claim it. A value that restricts access matches at every possible split.
    """
    if value.count("/") > _MAX_SLASHES:
        raise ValueError(f"a request principal may have {_MAX_SLASHES} slashes, not {value.count('/')}")
    splits = [(value[: found.start()], value[found.end() :]) for found in re.finditer("/", value)]
    if grants and splits:
        splits = splits[-1:]
    elif value.startswith("*"):
        splits.append(("*", value))
    elif value.endswith("*") and not splits:  # with a slash, the issuer before it is exact, as in Istio
        splits.append((value, "*"))
    pairs = (zip(("iss", "sub"), split, strict=True) for split in splits or [(value, "")])
    both = ([Principal(metadata=claim_matcher([claim], _wildcard(text))) for claim, text in pair] for pair in pairs)
    return {"or_ids": {"ids": [{"and_ids": {"ids": ids}} for ids in both]}}

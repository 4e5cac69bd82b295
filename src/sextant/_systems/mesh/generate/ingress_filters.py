"""The HTTP filters that enforce the annotations of Ingresses, and their configuration for a route.

An ingress gateway always has them, disabled, and a route enables those that it needs. If they were added on demand, a
protected route could take effect on a connection whose filter chain lacks them.
"""

from collections.abc import Sequence
from typing import Final, cast

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.mesh.generate.envoy import cidr, extension, typed, typed_struct
from sextant._systems.mesh.generate.ingress_access import ACCESS_FILTERS, lacks_mark
from sextant._systems.mesh.generate.schema import Extension, Principal, RBACRules, Route
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.ingress_annotations import Annotations, SessionCookie
from sextant._systems.mesh.xds.resources import PREFIX

SOURCE_RANGES: Final = "sextant.ingress.source_ranges"
BASIC_AUTH: Final = "sextant.ingress.basic_auth"
RATE_LIMIT: Final = "sextant.ingress.rate_limit"
BODY_SIZE: Final = "sextant.ingress.body_size"
AFFINITY: Final = "sextant.ingress.affinity"
CONTROL_PLANE: Final = "xds-grpc"
"""The cluster of a proxy's bootstrap that leads to the control plane."""


_ACROSS_A_RESTART: Final = {
    "timeout": "60s",
    "retry_policy": {
        "retry_on": "connect-failure,reset,refused-stream,unavailable",
        "num_retries": 300,
        "retry_back_off": {"base_interval": "0.1s", "max_interval": "1s"},
    },
}
"""Makes a password check wait while the control plane restarts."""
_LOCAL_RATE_LIMIT: Final = "filters.http.local_ratelimit.v3.LocalRateLimit"
_ALWAYS: Final = {"runtime_key": RATE_LIMIT, "default_value": {"numerator": 100}}
_UNLIMITED: Final = {"max_tokens": 10**9, "tokens_per_fill": 10**9, "fill_interval": "1s"}
"""The bucket of the clients that are exempt. Envoy requires one."""
_MAX_LIMITED_CLIENTS: Final = 10_000
_CONFIGS: Final = {
    RATE_LIMIT: typed_struct(_LOCAL_RATE_LIMIT, stat_prefix="ingress"),
    **ACCESS_FILTERS,
    SOURCE_RANGES: typed("filters.http.rbac.v3.RBAC"),
    BASIC_AUTH: typed(
        "filters.http.ext_authz.v3.ExtAuthz",
        stat_prefix="ingress",
        transport_api_version="V3",
        grpc_service={"envoy_grpc": {"cluster_name": CONTROL_PLANE}, **_ACROSS_A_RESTART},
        filter_enabled_metadata=lacks_mark("satisfied"),
        allowed_headers={"patterns": [{"exact": "authorization"}]},
        status_on_error={"code": 503},
    ),
    BODY_SIZE: typed_struct("filters.http.filter_chain.v3.FilterChainConfig"),
    AFFINITY: typed("filters.http.stateful_session.v3.StatefulSession"),
}
INGRESS_FILTERS: Final = tuple(
    cast("Extension", {"name": name, "typed_config": config, "disabled": True, "is_optional": name == BODY_SIZE})
    for name, config in _CONFIGS.items()
)


def source_ranges(ingress: Config, annotations: Annotations) -> JSONObject:
    """Deny the clients in a denied range, and if there are allowed ranges, those outside them."""
    denied: list[Principal] = [{"remote_ip": cidr(subnet)} for subnet in annotations.denied_ranges]
    if allowed := [Principal(remote_ip=cidr(subnet)) for subnet in annotations.allowed_ranges]:
        denied.append({"not_id": {"or_ids": {"ids": allowed}}})
    rules: RBACRules = {
        "action": "DENY",
        "policies": {ingress.origin: {"permissions": [{"any": True}], "principals": denied}},
    }
    return {SOURCE_RANGES: typed("filters.http.rbac.v3.RBACPerRoute", rbac={"rules": rules})} if denied else {}


def only_for(route: Route, networks: Sequence[str], excluded: Sequence[str] = ()) -> Route:
    """Return a route that also denies a request unless both its peer and its client are in one of ``networks``.

    A peer with an ``excluded`` address is denied too.
    """
    peers = [Principal(direct_remote_ip=cidr(network)) for network in networks]
    clients = [Principal(remote_ip=cidr(network)) for network in networks]
    denied: list[Principal] = [{"not_id": {"or_ids": {"ids": ids}}} for ids in (peers, clients)]
    denied += (Principal(direct_remote_ip=cidr(address)) for address in excluded)
    filters: JSONObject = dict(route.get("typed_per_filter_config") or {})
    policies = filters[SOURCE_RANGES]["rbac"]["rules"]["policies"] if SOURCE_RANGES in filters else {}
    rules: RBACRules = {
        "action": "DENY",
        "policies": {**policies, "names under .localhost": {"permissions": [{"any": True}], "principals": denied}},
    }
    filters[SOURCE_RANGES] = typed("filters.http.rbac.v3.RBACPerRoute", rbac={"rules": rules})
    return route | {"typed_per_filter_config": filters}


def basic_auth(ingress: Config, secret_uid: str) -> JSONObject:
    """Have the control plane check each request's password. Envoy's own filter knows only SHA-1 hashes."""
    context = {"namespace": ingress.namespace, "ingress": ingress.name, "secret_uid": secret_uid}
    settings = {"context_extensions": context}
    return {BASIC_AUTH: typed("filters.http.ext_authz.v3.ExtAuthzPerRoute", check_settings=settings)}


def rate_limits(annotations: Annotations) -> JSONObject:
    """Limit the requests of each client address, with a token bucket for each limit. As in nginx, others get 503."""
    if not annotations.rate_limits:
        return {}
    client: list[JSONObject] = [{"remote_address": {}}]
    entries = [{"key": "remote_address"}]  # without a value, each address has a bucket of its own
    if exempt := [cidr(subnet) for subnet in annotations.unlimited_ranges]:
        outside = {"descriptor_value": "limited", "address_matcher": {"ranges": exempt, "invert_match": True}}
        client.append({"remote_address_match": outside})
        entries.append({"key": "remote_address_match", "value": "limited"})
    actions, descriptors = [], []
    for requests, seconds, burst in annotations.rate_limits:
        actions.append({"actions": [*client, {"generic_key": {"descriptor_value": f"{seconds}s"}}]})
        bucket = {"max_tokens": burst + 1, "tokens_per_fill": requests, "fill_interval": f"{seconds}s"}
        period = {"key": "generic_key", "value": f"{seconds}s"}
        descriptors.append({"entries": [*entries, period], "token_bucket": bucket})
    config = typed_struct(
        _LOCAL_RATE_LIMIT,
        stat_prefix="ingress",
        status={"code": 503},
        filter_enabled=_ALWAYS,
        filter_enforced=_ALWAYS,
        token_bucket=_UNLIMITED,
        always_consume_default_token_bucket=False,
        max_dynamic_descriptors=_MAX_LIMITED_CLIENTS,
        rate_limits=actions,
        descriptors=descriptors,
    )
    return {RATE_LIMIT: config}


def body_size(max_bytes: int) -> JSONObject:
    """Limit a request's body without buffering it. That filter has no configuration for a route, but a chain has."""
    limit = typed("filters.http.body_size_limit.v3.BodySizeLimit", max_request_bytes=str(max_bytes))
    chain = {"filters": [{"name": "envoy.filters.http.body_size_limit", "typed_config": limit}]}
    config = typed_struct("filters.http.filter_chain.v3.FilterChainConfigPerRoute", filter_chain=chain)
    return {BODY_SIZE: {"@type": f"{PREFIX}envoy.config.route.v3.FilterConfig", "config": config, "is_optional": True}}


def affinity(cookie: SessionCookie, default_path: str) -> JSONObject:
    """Keep a client at the endpoint that its cookie names, for as long as that is ready."""
    state = extension(
        "http.stateful_session.cookie.v3.CookieBasedSessionState",
        cookie={
            "name": cookie.name,
            "path": cookie.path or default_path,
            "ttl": f"{cookie.seconds}s",
            "attributes": [{"name": name, "value": value} for name, value in cookie.attributes],
        },
    )
    session = {"session_state": state}
    return {AFFINITY: typed("filters.http.stateful_session.v3.StatefulSessionPerRoute", stateful_session=session)}

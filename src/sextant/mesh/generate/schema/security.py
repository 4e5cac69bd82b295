"""The RBAC, JWT and external authorization filters."""

from collections.abc import Mapping, Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import (
    CidrRange,
    DataSource,
    Empty,
    GrpcService,
    HeaderValue,
    HttpStatus,
    HttpUri,
)
from sextant.mesh.generate.schema.matcher import ListStringMatcher, MetadataMatcher, PathMatcher, StringMatcher
from sextant.mesh.generate.schema.route import HeaderMatcher, RouteMatch


class RequestMatch(TypedDict, total=False):
    """The request matching fields shared by Envoy's RBAC Permission and Principal."""

    header: HeaderMatcher
    url_path: PathMatcher


class PermissionSet(TypedDict, total=False):
    """envoy.config.rbac.v3.Permission.Set"""

    rules: "Sequence[Permission]"


class Permission(RequestMatch, total=False):
    """envoy.config.rbac.v3.Permission"""

    and_rules: PermissionSet
    or_rules: PermissionSet
    any: bool
    destination_ip: CidrRange
    destination_port: int
    metadata: MetadataMatcher
    not_rule: "Permission"
    requested_server_name: StringMatcher


class PrincipalSet(TypedDict, total=False):
    """envoy.config.rbac.v3.Principal.Set"""

    ids: "Sequence[Principal]"


class Authenticated(TypedDict, total=False):
    """envoy.config.rbac.v3.Principal.Authenticated"""

    principal_name: StringMatcher


class Principal(RequestMatch, total=False):
    """envoy.config.rbac.v3.Principal"""

    and_ids: PrincipalSet
    or_ids: PrincipalSet
    any: bool
    authenticated: Authenticated
    direct_remote_ip: CidrRange
    remote_ip: CidrRange
    metadata: MetadataMatcher
    not_id: "Principal"


class Policy(TypedDict, total=False):
    """envoy.config.rbac.v3.Policy"""

    permissions: Sequence[Permission]
    principals: Sequence[Principal]


class RBACRules(TypedDict, total=False):
    """envoy.config.rbac.v3.RBAC"""

    action: str
    policies: dict[str, Policy]


class AuthorizationRequest(TypedDict, total=False):
    """envoy.extensions.filters.http.ext_authz.v3.AuthorizationRequest"""

    headers_to_add: Sequence[HeaderValue]


class AuthorizationResponse(TypedDict, total=False):
    """envoy.extensions.filters.http.ext_authz.v3.AuthorizationResponse"""

    allowed_upstream_headers: ListStringMatcher | None
    allowed_client_headers: ListStringMatcher | None
    allowed_client_headers_on_success: ListStringMatcher | None


class AuthorizationService(TypedDict, total=False):
    """envoy.extensions.filters.http.ext_authz.v3.HttpService"""

    server_uri: HttpUri
    path_prefix: str | None
    authorization_request: AuthorizationRequest
    authorization_response: AuthorizationResponse


class ExtAuthz(TypedDict, total=False):
    """envoy.extensions.filters.http.ext_authz.v3.ExtAuthz"""

    grpc_service: GrpcService
    http_service: AuthorizationService
    transport_api_version: str
    failure_mode_allow: bool | None
    with_request_body: JSONMapping | None
    clear_route_cache: bool | None
    status_on_error: HttpStatus
    filter_enabled_metadata: MetadataMatcher
    stat_prefix: str
    allowed_headers: ListStringMatcher | None


class JwtHeader(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtHeader"""

    name: str
    value_prefix: str | None


class NormalizePayload(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtProvider.NormalizePayload"""

    space_delimited_claims: Sequence[str]


class JwtClaimToHeader(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtClaimToHeader"""

    header_name: str
    claim_name: str


class JwtProvider(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtProvider"""

    issuer: str | None
    audiences: Sequence[str] | None
    local_jwks: DataSource
    forward: bool | None
    from_headers: Sequence[JwtHeader]
    from_params: Sequence[str] | None
    from_cookies: Sequence[str] | None
    forward_payload_header: str | None
    payload_in_metadata: str
    normalize_payload_in_metadata: NormalizePayload
    claim_to_headers: Sequence[JwtClaimToHeader]
    clear_route_cache: bool


class JwtRequirementOrList(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementOrList"""

    requirements: "Sequence[JwtRequirement]"


class JwtRequirementAndList(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtRequirementAndList"""

    requirements: "Sequence[JwtRequirement]"


class JwtRequirement(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtRequirement"""

    provider_name: str
    requires_any: JwtRequirementOrList
    requires_all: JwtRequirementAndList
    allow_missing: Empty


class RequirementRule(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.RequirementRule"""

    match: RouteMatch
    requires: JwtRequirement


class JwtAuthentication(TypedDict, total=False):
    """envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication"""

    providers: Mapping[str, JwtProvider]
    rules: Sequence[RequirementRule]
    bypass_cors_preflight: bool


class HttpRBAC(TypedDict, total=False):
    """envoy.extensions.filters.http.rbac.v3.RBAC"""

    rules: RBACRules
    shadow_rules: RBACRules
    shadow_rules_stat_prefix: str


class NetworkRBAC(TypedDict, total=False):
    """envoy.extensions.filters.network.rbac.v3.RBAC"""

    rules: RBACRules
    shadow_rules: RBACRules
    shadow_rules_stat_prefix: str
    stat_prefix: str

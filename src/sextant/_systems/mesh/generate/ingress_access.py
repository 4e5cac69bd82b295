"""The filters for an Ingress's ``auth-url`` and ``satisfy``, which precede those of ``ingress_filters``.

1. ``CLIENT_ADDRESS`` refuses an address before a service is asked. With ``satisfy: any`` it only notes its verdict.
2. ``ACCESS``, the script ``assets/access.lua``, asks the service. It marks a request that may go on as ``checked``, and
   one that needs no password, or has one that was approved before, as ``satisfied``.
3. The filter for source ranges denies a request that is not ``checked``: the script has failed, or the connection is
   older than that filter.
"""

from dataclasses import replace
from importlib.resources import files
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.mesh.generate.envoy import cidr, typed
from sextant._systems.mesh.model.auth_annotations import ExternalAuth
from sextant._systems.mesh.model.auth_targets import auth_target
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.forwarders import forwarders
from sextant._systems.mesh.model.ingress_access import passwords_version
from sextant._systems.mesh.model.ingress_annotations import Annotations, annotations_of
from sextant._systems.mesh.model.ingress_backends import destination, subset_name
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import cluster_name

CLIENT_ADDRESS: Final = "sextant.ingress.client_address"
ACCESS: Final = "sextant.ingress.access"
UNCHECKED: Final = "access was not checked"
"""The name of the policy that denies what the script has not marked."""
ACCESS_FILTERS: Final = {
    CLIENT_ADDRESS: typed("filters.http.rbac.v3.RBAC", shadow_rules_stat_prefix="ingress_"),
    ACCESS: typed(
        "filters.http.lua.v3.Lua",
        default_source_code={
            "inline_string": files("sextant._systems.mesh").joinpath("assets", "access.lua").read_text()
        },
        clear_route_cache=False,
    ),
}


def lacks_mark(name: str) -> JSONObject:
    """Return the metadata matcher for the requests to which the script has not given a mark."""
    return {"filter": "sextant.ingress", "path": [{"key": name}], "value": {"bool_match": True}, "invert": True}


def deny_unchecked() -> JSONObject:
    principal = {"sourced_metadata": {"metadata_matcher": lacks_mark("checked")}}
    return typed("filters.http.rbac.v3.RBACPerRoute", rbac={"rules": _denying(UNCHECKED, [principal])})


def sufficient_addresses(world: World, ingress: Config) -> JSONObject:
    """Note whether a client's address spares it the login. That of a node which forwards outsiders never does."""
    annotations = annotations_of(world, ingress)
    if not annotations.allowed_ranges:
        return {}
    allowed = [{"remote_ip": cidr(subnet)} for subnet in annotations.allowed_ranges]
    denied: list[JSONObject] = [{"not_id": {"or_ids": {"ids": allowed}}}]
    denied += ({"remote_ip": cidr(subnet)} for subnet in (*annotations.denied_ranges, *forwarders(world)))
    rbac = {"shadow_rules": _denying(ingress.origin, denied), "shadow_rules_stat_prefix": "ingress_"}
    return {CLIENT_ADDRESS: typed("filters.http.rbac.v3.RBACPerRoute", rbac=rbac)}


def access_script(world: World, ingress: Config, host: str, annotations: Annotations) -> JSONObject:
    """Enable the script for a route on ``host``, with the context that it reads."""
    context: JSONObject = {
        "satisfies_any": annotations.satisfies_any,
        "has_password": annotations.basic_auth is not None,
        "drops_underscores": annotations.drops_underscores,
    }
    if annotations.basic_auth:
        context["passwords"] = passwords_version(world, ingress.namespace, annotations.basic_auth)
    if "*" not in host:
        context["host"] = host
    if annotations.external_auth:
        context["auth"] = _auth_request(world, ingress, host, annotations.external_auth)
    return {ACCESS: typed("filters.http.lua.v3.LuaPerRoute", filter_context={"route": context})}


def _denying(name: str, principals: list[JSONObject]) -> JSONObject:
    return {"action": "DENY", "policies": {name: {"permissions": [{"any": True}], "principals": principals}}}


def _auth_request(world: World, ingress: Config, host: str, auth: ExternalAuth) -> JSONObject:
    target = auth_target(world, ingress.namespace, auth, host)
    if target.rule:
        owner, path = target.rule
        cluster = cluster_name(*destination(world, owner, path.backend), subset_name(annotations_of(world, owner)))
    else:
        protocol = "HTTPS" if auth.is_tls else "HTTP"
        settings = replace(annotations_of(world, ingress), backend_protocol=protocol, connect_seconds=0)
        cluster = cluster_name(target.service, auth.port, subset_name(settings))
    headers = dict(auth.request_headers)
    authority = headers.pop("host", "") or auth.host or "$host"
    return {
        "cluster": cluster,
        "headers": headers | {":method": auth.method, ":authority": authority, ":path": target.path},
        "copied": auth.response_headers,
        "signin": auth.signin,
        "always_sets_cookie": auth.always_sets_cookie,
    }

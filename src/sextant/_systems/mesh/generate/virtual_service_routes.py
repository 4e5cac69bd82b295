"""Translates VirtualService rules to Envoy routes."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, cast

from google.protobuf.message import Message

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate.authn import claim_matcher, claim_path
from sextant._systems.mesh.generate.envoy import (
    duration,
    extension,
    fraction,
    header_values,
    provenance,
    regex,
    seconds,
    typed,
)
from sextant._systems.mesh.generate.filters import Forwarding
from sextant._systems.mesh.generate.schema import (
    ClusterWeight,
    CorsPolicy,
    DataSource,
    HashPolicy,
    HeaderChanges,
    HeaderMatcher,
    HostRewrite,
    HTTPFault,
    MetadataMatcher,
    PreviousPrioritiesConfig,
    QueryParameterMatcher,
    RedirectAction,
    RequestMirrorPolicy,
    RetryPolicy,
    Route,
    RouteAction,
    RouteConfiguration,
    RouteMatch,
    StringMatcher,
    VirtualHost,
)
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import canonical_host
from sextant._systems.mesh.model.services import cluster_name
from sextant._systems.mesh.model.sidecar_scope import (
    MESH_GATEWAY,
    delegate_of,
    destination_rule,
    gateway_names,
    services_for,
    traffic_policy,
)
from sextant._systems.mesh.model.workloads import Workload

REDIRECT_CODES: Final = {
    301: "MOVED_PERMANENTLY",
    302: "FOUND",
    303: "SEE_OTHER",
    307: "TEMPORARY_REDIRECT",
    308: "PERMANENT_REDIRECT",
}
GRPC_CODES: Final = (
    *("OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS"),
    *("PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED"),
    *("INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"),
)
EVERY_PATH: Final[RouteMatch] = {"prefix": "/"}
_RETRY_ON: Final = "connect-failure,refused-stream,unavailable,cancelled,retriable-status-codes"
_OTHER_HOST: Final = extension("retry.host.previous_hosts.v3.PreviousHostsPredicate")
_OTHER_PRIORITY: Final = extension(
    "retry.priority.previous_priorities.v3.PreviousPrioritiesConfig", **PreviousPrioritiesConfig(update_frequency=2)
)
_CLAIM: Final = "@request.auth.claims"
type _Headers = Sequence[tuple[str, str]]
_HOST_HEADERS: Final = ("host", ":authority")


@dataclass(frozen=True, slots=True)
class RouteContext:
    """The context in which routes are generated: the proxy, the port and the gateway."""

    world: World
    proxy: Workload
    port: int
    gateway: str = MESH_GATEWAY
    is_tls: bool = False

    def meets(self, match: JSONMapping, namespace: str) -> bool:
        """Whether a VirtualService match applies to this proxy, port and gateway, before any request is considered.

        ``namespace`` is the VirtualService's, against which gateway names are resolved.
        """
        if match.get("port", 0) not in (0, self.port):
            return False
        if match.get("gateways"):
            return self.gateway in gateway_names(match, namespace)
        return self.is_source(match)

    def is_source(self, match: JSONMapping) -> bool:
        """Whether the proxy satisfies a match's ``sourceLabels`` and ``sourceNamespace``.

        This is not checked for HTTP matches that name gateways.
        """
        is_source = match.get("sourceLabels", {}).items() <= self.proxy.labels.items()
        return bool(is_source and match.get("sourceNamespace", "") in ("", self.proxy.namespace))

    def cluster(self, destination: JSONMapping, namespace: str) -> str:
        """Return a destination's cluster name. The port defaults to the service's only port, else the listener's."""
        host = canonical_host(self.world, self.world.hostname(destination["host"], namespace), self.proxy.namespace)
        ports = {port.number for service in services_for(self.world, self.proxy, host) for port in service.ports}
        port = destination.get("port", {}).get("number") or (ports.pop() if len(ports) == 1 else self.port)
        return cluster_name(host, port, destination.get("subset", ""))

    def redirect_port(self, scheme: str | None, port: int) -> int:
        """Return the port for a redirect, or 0 if it is the scheme's default."""
        return 0 if (scheme or ("https" if self.is_tls else "http"), port) in (("http", 80), ("https", 443)) else port


def default_route(context: RouteContext, cluster: str) -> Route:
    return {"name": "default", "match": EVERY_PATH, "route": route_action(context, [{"name": cluster, "weight": 1}])}


def route_action(
    context: RouteContext, targets: Sequence[ClusterWeight], retries: JSONMapping | None = None
) -> RouteAction:
    """Build an Envoy RouteAction to the weighted clusters ``targets``, with their DestinationRules' hash policy.

    ``retries`` is a VirtualService retry policy; None selects the mesh's default.
    """
    hashing = [policy for target in targets for policy in _hash_policies(context, target["name"])][:1]
    retries = context.world.settings.default_http_retry_policy if retries is None else retries
    action: RouteAction = {
        "timeout": "0s",
        "hash_policy": hashing,
        "retry_policy": _retry_policy(retries, is_sticky=bool(hashing)),
    }
    if len(targets) == 1 and targets[0].keys() == {"name", "weight"}:
        return action | {"cluster": targets[0]["name"]}
    return action | {"weighted_clusters": {"clusters": targets}}


def _hash_policies(context: RouteContext, cluster: str) -> Iterator[HashPolicy]:
    if not cluster.startswith("outbound|"):
        return
    _, port, subset, host = cluster.split("|", 3)
    for service in services_for(context.world, context.proxy, host)[:1]:
        policy = traffic_policy(destination_rule(context.world, context.proxy, service), int(port), subset)
        match policy.get("loadBalancer", {}).get("consistentHash"):
            case {"httpHeaderName": name}:
                yield {"header": {"header_name": name}}
            case {"httpQueryParameterName": name}:
                yield {"query_parameter": {"name": name}}
            case {"httpCookie": cookie}:
                yield {"cookie": cookie | {"ttl": duration(cookie.get("ttl"))}}
            case {"useSourceIp": True}:
                yield {"connection_properties": {"source_ip": True}}


def _retry_policy(spec: JSONMapping, *, is_sticky: bool) -> RetryPolicy | None:
    if spec.get("attempts", 0) <= 0:
        return None
    words = [word.strip() for word in (spec.get("retryOn") or _RETRY_ON).split(",")]
    conditions = dict.fromkeys(
        "retriable-status-codes" if word.isdecimal() else word for word in sorted(words, key=str.isdecimal)
    )
    return {
        "retry_on": ",".join(conditions),
        "retriable_status_codes": [int(word) for word in words if word.isdecimal()],
        "num_retries": spec["attempts"],
        "per_try_timeout": duration(spec.get("perTryTimeout")),
        "retry_host_predicate": [_OTHER_HOST] if spec.get("retryIgnorePreviousHosts", not is_sticky) else None,
        "host_selection_retry_max_attempts": 5,
        "retry_priority": _OTHER_PRIORITY if spec.get("retryRemoteLocalities") else None,
        "retry_back_off": {"base_interval": duration(spec["backoff"])} if "backoff" in spec else None,
    }


def forwardings(context: RouteContext, config: Config, section: str) -> Iterator[Forwarding]:
    """Yield the routes of a VirtualService's ``tls`` or ``tcp`` section that apply in this context."""
    for index, rule in enumerate(config.spec.get(section, ())):
        targets = tuple((target["name"], target["weight"]) for target in _targets(context, rule, config.namespace))
        for match in rule.get("match") or [{}]:
            if context.meets(match, config.namespace) and context.is_source(match):
                names, subnets = tuple(match.get("sniHosts", ())), tuple(match.get("destinationSubnets", ()))
                yield Forwarding(targets, names, subnets, config, f"spec.{section}[{index}]")


def http_routes(context: RouteContext, config: Config) -> list[Route]:
    """Translate a VirtualService's HTTP rules to Envoy routes, one per match that applies to the context's proxy.

    Routes after the first catch-all are unreachable and are left out.
    """
    routes = []
    for owner, index, rule in _rules(context.world, config):
        for match in rule.get("match") or [{}]:
            if context.meets(match, owner.namespace):
                route: Route = {
                    "name": ".".join(filter(None, (rule.get("name"), match.get("name")))),
                    "match": _match(match),
                    "stat_prefix": match.get("statPrefix"),
                    "metadata": provenance(owner, f"spec.http[{index}]"),
                    "typed_per_filter_config": _filters(rule),
                }
                routes.append(Route({**route, **_header_changes(rule), **_action(context, rule, owner.namespace)}))
                if takes_everything(route):
                    return routes
    return routes


def routed_claims(config: Config) -> list[str]:
    """Return the header names by which a VirtualService matches JWT claims."""
    matches = (match for rule in config.spec.get("http", ()) for match in rule.get("match", ()))
    names = (name for match in matches for key in ("headers", "withoutHeaders") for name in match.get(key, ()))
    return [name for name in names if name.startswith(_CLAIM)]


def takes_everything(route: Route) -> bool:
    return {key: one for key, one in route["match"].items() if key != "case_sensitive"} in (EVERY_PATH, regex(".*"))


def _rules(world: World, config: Config) -> Iterator[tuple[Config, int, JSONMapping]]:
    for index, rule in enumerate(config.spec.get("http", ())):
        if "delegate" not in rule:
            yield config, index, rule
        elif delegate := delegate_of(world, config, rule):
            for place, inner in enumerate(delegate.spec.get("http", ())):
                if matches := delegated_matches(qualified(rule, config), qualified(inner, delegate)):
                    name = "-".join(filter(None, (rule.get("name"), inner.get("name"))))
                    yield delegate, place, {**rule, **inner, "name": name, "match": matches}


def qualified(rule: JSONMapping, owner: Config) -> JSONObject:
    """Return an HTTP rule of the VirtualService ``owner`` with its matches' gateway names as ``NAMESPACE/NAME``."""
    matches = (
        request_match | {"gateways": gateway_names(request_match, owner.namespace)}
        for request_match in rule.get("match", ())
    )
    return {**rule, "match": [{key: value for key, value in match.items() if value} for match in matches]}


def delegated_matches(root: JSONMapping, rule: JSONMapping) -> list[JSONObject]:
    """Merge a delegate VirtualService rule's matches with those of the delegating root rule.

    Only matches that are a subset of a root match are returned.
    """
    maps = ("headers", "withoutHeaders", "queryParams", "sourceLabels")
    return [
        outer | inner | {key: outer.get(key, {}) | inner.get(key, {}) for key in maps}
        for inner in rule.get("match") or [{}]
        for outer in root.get("match") or [{}]
        if all(_narrows(outer[key], inner[key]) for key in outer.keys() & inner.keys() - {"name", "statPrefix", *maps})
        and all(
            _narrows(value, inner.get(key, {}).get(name, value))
            for key in maps
            for name, value in outer.get(key, {}).items()
        )
    ]


def _narrows(outer: object, inner: object) -> bool:
    match outer, inner:
        case {"prefix": str(prefix)}, {"prefix": str(text)} | {"exact": str(text)}:
            return text.startswith(prefix)
        case list(gateways), list(some):
            return set(some) <= set(gateways)
    return outer == inner


def _string_match(match: JSONMapping) -> StringMatcher | None:
    """Translate a string match. None means that any value matches."""
    if match.get("regex", "*") != "*":
        return regex(match["regex"])
    if "exact" in match:
        return {"exact": match["exact"]}
    return {"prefix": match["prefix"]} if match.get("prefix") else None


def _named_match(name: str, match: JSONMapping) -> QueryParameterMatcher:
    found = _string_match(match)
    return {"name": name, "string_match": found} if found else {"name": name, "present_match": True}


def _match(match: JSONMapping) -> RouteMatch:
    headers: list[HeaderMatcher] = []
    claims: list[MetadataMatcher] = []
    pseudo = {f":{key}": match[key] for key in ("method", "authority", "scheme") if key in match}
    for is_inverted, wanted in ((False, match.get("headers", {}) | pseudo), (True, match.get("withoutHeaders", {}))):
        for name, value in sorted(wanted.items()):
            if name.startswith(_CLAIM):
                claims.append(
                    claim_matcher(claim_path(name.removeprefix(_CLAIM)), _string_match(value) or regex(".+"))
                    | {"invert": is_inverted}
                )
            else:
                one = _named_match(name, value)
                headers.append(
                    {
                        **one,
                        "invert_match": is_inverted,
                        "treat_missing_header_as_empty": is_inverted and "string_match" in one,
                    }
                )
    query = [_named_match(name, value) for name, value in sorted(match.get("queryParams", {}).items())]
    found = _path_match(_string_match(match.get("uri", {})) or {"prefix": "/"})
    if match.get("ignoreUriCase"):
        found["case_sensitive"] = False
    if headers:
        found["headers"] = headers
    if claims:
        found["dynamic_metadata"] = claims
    if query:
        found["query_parameters"] = query
    return found


def _path_match(path: StringMatcher) -> RouteMatch:
    if "exact" in path:
        return {"path": path["exact"]}
    return {"prefix": path["prefix"]} if "prefix" in path else {"safe_regex": path["safe_regex"]}


def header_changes(side: str, replaced: _Headers, added: _Headers, removed: Sequence[str] | None) -> HeaderChanges:
    """Return the fields that set, add and remove headers of a ``request`` or a ``response``."""
    values = header_values(replaced, append=False) + header_values(added, append=True)
    if side == "request":
        return {"request_headers_to_add": values, "request_headers_to_remove": removed}
    return {"response_headers_to_add": values, "response_headers_to_remove": removed}


def _header_changes(holder: JSONMapping) -> HeaderChanges:
    fields: HeaderChanges = {}
    for side, changes in holder.get("headers", {}).items():
        replaced, added = (
            sorted(pair for pair in changes.get(key, {}).items() if pair[0].lower() not in _HOST_HEADERS)
            for key in ("set", "add")
        )
        fields |= header_changes(side, replaced, added, changes.get("remove"))
    return fields


def _host_change(holder: JSONMapping) -> HostRewrite:
    """Translate a VirtualService header operation that sets the Host header to Envoy's ``host_rewrite_literal``.

    ``holder`` is the rule or destination with the ``headers`` field. Envoy needs this header in a separate field.
    """
    changes = holder.get("headers", {}).get("request", {})
    pairs = changes.get("add", {}) | changes.get("set", {})
    hosts = [pairs[name] for name in pairs if name.lower() in _HOST_HEADERS]
    return {"host_rewrite_literal": hosts[0]} if hosts else {}


def _targets(context: RouteContext, rule: JSONMapping, namespace: str) -> list[ClusterWeight]:
    return [
        {
            "name": context.cluster(destination["destination"], namespace),
            "weight": destination.get("weight") or 100,
            **_header_changes(destination),
            **_host_change(destination),
        }
        for destination in rule["route"]
        if destination.get("weight") or len(rule["route"]) == 1
    ]


def mirror_policy(cluster: str, percent: float) -> RequestMirrorPolicy:
    return {
        "cluster": cluster,
        "runtime_fraction": {"default_value": fraction(percent)},
        "disable_shadow_host_suffix_append": True,
    }


def _mirrors(rule: JSONMapping) -> Iterator[tuple[JSONMapping, float]]:
    if "mirror" in rule:
        whole = {"value": rule.get("mirrorPercent", rule.get("mirror_percent", 100))}
        yield rule["mirror"], rule.get("mirrorPercentage", whole).get("value", 0)
    for mirror in rule.get("mirrors", ()):
        yield mirror["destination"], mirror.get("percentage", {"value": 100}).get("value", 0)


def _action(context: RouteContext, rule: JSONMapping, namespace: str) -> Route:
    if "redirect" in rule:
        return {"redirect": _redirect(context, rule["redirect"])}
    if direct := rule.get("directResponse"):
        body: DataSource = {}
        if "string" in direct.get("body", {}):
            body["inline_string"] = direct["body"]["string"]
        if "bytes" in direct.get("body", {}):
            body["inline_bytes"] = direct["body"]["bytes"]
        return {"direct_response": {"status": direct["status"], "body": body or None}}
    action = route_action(context, _targets(context, rule, namespace), rule.get("retries"))
    action |= cast("RouteAction", _host_change(rule))
    action["request_mirror_policies"] = [
        mirror_policy(context.cluster(to, namespace), share) for to, share in _mirrors(rule) if share
    ]
    action["timeout"] = duration(rule.get("timeout", "0s"))
    rewrite = rule.get("rewrite", {})
    if pattern := rewrite.get("uriRegexRewrite"):
        action["regex_rewrite"] = {"pattern": {"regex": pattern.get("match")}, "substitution": pattern.get("rewrite")}
    if rewrite.get("authority"):
        action["host_rewrite_literal"] = rewrite["authority"]
    return {"route": action | {"prefix_rewrite": rewrite.get("uri")}}


def _redirect(context: RouteContext, spec: JSONMapping) -> RedirectAction:
    port = context.port if spec.get("derivePort") == "FROM_REQUEST_PORT" else spec.get("port", 0)
    return {
        "host_redirect": spec.get("authority"),
        "path_redirect": spec.get("uri"),
        "prefix_rewrite": spec.get("prefixRewrite"),
        "scheme_redirect": spec.get("scheme"),
        "port_redirect": context.redirect_port(spec.get("scheme"), port),
        "response_code": REDIRECT_CODES[spec.get("redirectCode") or 301],
    }


def cors_policy(
    spec: JSONMapping, origins: Sequence[StringMatcher], max_age: int | None, *, forwards: bool
) -> JSONObject:
    policy = typed(
        "filters.http.cors.v3.CorsPolicy",
        **CorsPolicy(
            allow_origin_string_match=origins,
            allow_methods=",".join(spec.get("allowMethods", ())),
            allow_headers=",".join(spec.get("allowHeaders", ())),
            expose_headers=",".join(spec.get("exposeHeaders", ())),
            allow_credentials=spec.get("allowCredentials"),
            max_age=None if max_age is None else str(max_age),
            forward_not_matching_preflights=forwards,
        ),
    )
    return {"envoy.filters.http.cors": policy}


def _filters(rule: JSONMapping) -> JSONObject:
    found = {}
    if cors := rule.get("corsPolicy"):
        origins = cors.get("allowOrigins") or [{"exact": origin} for origin in cors.get("allowOrigin", ())]
        age = int(seconds(cors["maxAge"])) if "maxAge" in cors else None
        matchers = [_string_match(origin) or regex(".*") for origin in origins]
        found = cors_policy(cors, matchers, age, forwards=cors.get("unmatchedPreflights") != "IGNORE")
    faults: HTTPFault = {}
    for name, spec in rule.get("fault", {}).items():
        share = fraction(spec.get("percentage", {}).get("value", spec.get("percent", 0)))
        if name == "delay":
            faults["delay"] = {"percentage": share, "fixed_delay": duration(spec["fixedDelay"])}
        elif "grpcStatus" in spec:
            faults["abort"] = {"percentage": share, "grpc_status": GRPC_CODES.index(spec["grpcStatus"])}
        else:
            faults["abort"] = {"percentage": share, "http_status": spec["httpStatus"]}
    return found | ({"envoy.filters.http.fault": typed("filters.http.fault.v3.HTTPFault", **faults)} if faults else {})


def route_configuration(
    name: str, hosts: Sequence[VirtualHost | Message], *, ignores_port: bool = True
) -> RouteConfiguration:
    return {
        "name": name,
        "virtual_hosts": hosts,
        "validate_clusters": False,
        "ignore_port_in_host_matching": ignores_port,
        "max_direct_response_body_size_bytes": 1 << 20,
    }

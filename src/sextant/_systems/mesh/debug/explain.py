"""Explains how a request is routed, and which object and field cause each step.

The explanation uses the resources actually served to the proxies, including patches.
"""

import base64
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import urlsplit

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.mesh.debug.matching import (
    ExplainError,
    SimulatedRequest,
    filter_chain,
    holds,
    inspected,
    mismatch,
    received_by,
    virtual_host,
)
from sextant._systems.mesh.generate.envoy import BLACK_HOLE, origin_of
from sextant._systems.mesh.generate.gateways import target_ports
from sextant._systems.mesh.generate.ingress_access import ACCESS, CLIENT_ADDRESS, UNCHECKED
from sextant._systems.mesh.generate.ingress_filters import BASIC_AUTH, SOURCE_RANGES
from sextant._systems.mesh.generate.tls import ROOT_CERTIFICATE
from sextant._systems.mesh.generate.virtual_service_routes import REDIRECT_CODES
from sextant._systems.mesh.generate.virtualhosts import service_domains
from sextant._systems.mesh.inject.pods import with_capture
from sextant._systems.mesh.model.config import Config, walk
from sextant._systems.mesh.model.hosts import generalizations
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.policies import applying_to, hierarchy
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import canonical_host, services_in, services_named
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, GATEWAY_NAME, LOOPBACK, ROUTER, Workload, pod_workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES, Snapshot


@dataclass(frozen=True, slots=True)
class RequestToExplain:
    """A request to explain. ``source`` is a pod, app or gateway as ``NAME[.NAMESPACE]``, or "" for any sidecar."""

    url: str
    source: str = ""
    namespace: str = "default"
    method: str = "GET"
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Step:
    stage: str
    decision: str
    origin: str = ""
    field: str = ""


@dataclass(slots=True)
class Explanation:
    """The explanation of how the mesh routes one request.

    ``clusters`` maps each destination cluster to its traffic percentage. ``status`` is the HTTP status if a proxy
    replies itself, otherwise 0.
    """

    steps: list[Step] = field(default_factory=list)
    clusters: dict[str, float] = field(default_factory=dict)
    status: int = 0


def _proxy_of(world: World, pod: Config, connected: Mapping[str, Workload] | None) -> Workload:
    """Return the workload of a pod's connected proxy, or else of the one that injection would give it."""
    live = (connected or {}).get(f"{pod.name}.{pod.namespace}")
    return live or with_capture(world, pod_workload(world, pod), pod.annotations)


def find_source(
    world: World, text: str, namespace: str, connected: Mapping[str, Workload] | None = None
) -> tuple[Workload, str]:
    """Resolve the source of a request, a pod, app or gateway as ``NAME[.NAMESPACE]``, to its workload.

    Also returns its IP address, if it has one. ``namespace`` is the default namespace.

    Raises:
        ExplainError: pods exist, but none matches.

    """
    name, _, given = text.rpartition("/")[2].partition(".")
    namespace = given or namespace
    for pod in world.all("Pod", namespace) if name else ():
        workload = pod_workload(world, pod)
        if name in (pod.name, workload.name, pod.labels.get(GATEWAY_NAME), pod.name.rsplit("-", 2)[0]):
            return _proxy_of(world, pod, connected), pod.spec["address"]
    if world.get(KUBERNETES_GATEWAY, namespace, name):
        return Workload(ROUTER, namespace, frozenset({(GATEWAY_NAME, name)})), ""
    if gateway := world.get("Gateway", namespace, name):
        return Workload(ROUTER, namespace, frozenset(gateway.selector.items())), ""
    if name and world.all("Pod"):
        raise ExplainError(f"no pod, application or gateway {name!r} in namespace {namespace}")
    imagined = Workload(namespace=namespace, label_items=frozenset({("app", name)} if name else ()))
    return with_capture(world, imagined, {}), ""


def explain(
    world: World,
    served: Callable[[Workload], Snapshot],
    question: RequestToExplain,
    connected: Mapping[str, Workload] | None = None,
) -> Explanation:
    """Trace the request ``question`` through the client's and the server's proxy, and return each step.

    ``served`` returns a workload's xDS snapshot. ``connected`` has the workloads of the connected proxies, by
    ``POD.NAMESPACE``. A bearer token is assumed to be valid.

    Raises:
        ExplainError: the URL or the source is not usable.

    """
    source, address = find_source(world, question.source, question.namespace, connected)
    journey = _Journey(world, served, source, connected)
    journey.send(replace(_probe(world, source, question), source_address=address))
    return journey.found


def _probe(world: World, source: Workload, question: RequestToExplain) -> SimulatedRequest:
    try:
        url = urlsplit(question.url if "://" in question.url else f"http://{question.url}")
        port, host = url.port or {"http": 80, "https": 443}.get(url.scheme), url.hostname
    except ValueError as error:
        raise ExplainError(f"invalid URL {question.url!r}: {error}") from error
    if not (port and host and url.scheme in ("http", "https", "tcp")):
        raise ExplainError(f"{question.url!r} is not http://HOST, https://HOST or tcp://HOST:PORT")
    headers = {name.lower(): value for name, value in question.headers.items()}
    target = f"{url.path or '/'}?{url.query}".rstrip("?")
    headers |= {
        ":authority": headers.get("host", url.netloc),
        ":path": target,
        ":method": question.method,
        ":scheme": url.scheme,
    }
    probe = SimulatedRequest(
        headers,
        port,
        _claims(headers.get("authorization", "")),
        _address_of(world, source.namespace, host),
        protocols=("http/1.1",) if url.scheme != "tcp" else (),
        is_http=url.scheme != "tcp",
    )
    server_name = re.sub(r":\d+$", "", headers[":authority"].lower())
    return replace(probe, server_name=server_name, transport="tls") if url.scheme == "https" else probe


def _address_of(world: World, namespace: str, host: str) -> str:
    """Return the address that the cluster's DNS gives for a name, or else the name."""
    named = (service for service in services_in(world, "") if host in service_domains(world, namespace, service))
    targets = (
        target
        for service in named
        for target in (
            services_named(world, canonical_host(world, service.hostname, namespace), namespace)
            if service.is_alias
            else [service]
        )
    )
    addresses = [address for service in targets for address in service.addresses if "/" not in address]
    return addresses[0] if addresses and host not in addresses else host


def _claims(authorization: str) -> JSONObject:
    """Return the unverified claims of a bearer token, or none if it is not a JWT."""
    try:
        claims = msgspec.json.decode(base64.urlsafe_b64decode(authorization.split(".")[1] + "=="), type=dict[str, Any])
    except IndexError, ValueError, msgspec.DecodeError:
        return {}
    return claims | {key: claims[key].split() for key in ("scope", "permission") if isinstance(claims.get(key), str)}


class _Journey:
    def __init__(
        self,
        world: World,
        served: Callable[[Workload], Snapshot],
        source: Workload,
        connected: Mapping[str, Workload] | None,
    ) -> None:
        self.found = Explanation()
        self._world = world
        self._served = served
        self._source = source
        self._connected = connected
        self._is_routed = False
        """Whether the client's proxy reads the request as HTTP, and so answers 503 if the server hangs up."""

    def _note(self, stage: str, decision: str, origin: tuple[str, str] = ("", ""), status: int = 0) -> None:
        self.found.steps.append(Step(stage, f"{decision}: {status}" if status else decision, *origin))
        self.found.status = status or self.found.status

    def _first(self, workload: Workload, type_url: str, *names: str) -> JSONObject:
        resources = self._served(workload)[type_url].resources
        return next((document_of(resources[name]) for name in names if name in resources), {})

    def _resolved(self, host: str) -> str:
        """Return the address that the source's DNS proxy gives for a name, or else the name."""
        table = {
            domain["name"]: domain["endpoint"]["address_list"]["address"][0]
            for _, name, domains in walk(self._first(self._source, LISTENER, "dns"))
            if name == "virtual_domains"
            for domain in domains
        }
        return next((table[name] for name in generalizations(host) if name in table), host)

    def _outbound_listener(self, probe: SimulatedRequest) -> JSONObject:
        source = self._source
        names = [f"{host}_{probe.port}" for host in (probe.address, source.bind, ANY_ADDRESS, LOOPBACK)]
        if source.http_proxy_port and not source.captures and probe.headers[":scheme"] == "http":
            names.insert(0, f"{LOOPBACK}_{source.http_proxy_port}")
        found = (self._first(source, LISTENER, name) for name in (*names, "virtualOutbound"))
        return next((one for one in found if one and one.get("traffic_direction") != "INBOUND"), {})

    def send(self, probe: SimulatedRequest) -> None:
        if self._source.type == ROUTER:
            probe = replace(probe, port=target_ports(self._world, self._source).get(probe.port, probe.port))
        probe = replace(probe, address=self._resolved(probe.address))
        listener = self._outbound_listener(probe)
        if not (listener or self._source.captures or self._source.type == ROUTER):
            self._note("listener", "none: the connection bypasses the proxy (interceptionMode NONE)")
            return
        seen = inspected(listener, probe)
        chain = filter_chain(listener, seen)
        if chain is None:
            self._note("listener", f"nothing takes this connection on port {probe.port}")
            return
        last = chain["filters"][-1]["typed_config"]
        self._note(
            "listener", f"{listener['name']}, as {'HTTP' if 'http_filters' in last else 'TCP'}", origin_of(chain)
        )
        if not self._is_understood(chain, probe):
            return
        if "http_filters" in last:
            probe = received_by(last, probe)
        if not self._is_authorized(self._source, chain, replace(probe, server_name=seen.server_name)):
            return
        if "http_filters" in last:
            self._is_routed = True
            self._route(
                last.get("route_config") or self._first(self._source, ROUTES, last["rds"]["route_config_name"]), probe
            )
        else:
            self._forward(last, _decrypted(probe) if "transport_socket" in chain else probe)

    def _is_understood(
        self, chain: JSONMapping, probe: SimulatedRequest, inner: SimulatedRequest | None = None
    ) -> bool:
        """Whether a filter chain can read a connection. ``inner`` is what the mesh's mutual TLS carries, if used."""
        context = chain.get("transport_socket", {}).get("typed_config")
        if context and (probe.transport != "tls" or (inner is None and _demands_mesh_identity(context))):
            self._note("protocol", "the TLS handshake fails", origin_of(chain), 503)
            return False
        content = (inner or _decrypted(probe)) if context else probe
        if "http_filters" in chain["filters"][-1]["typed_config"] and (
            content.transport == "tls" or not content.is_http
        ):
            self._note("protocol", "the port takes only HTTP", origin_of(chain), 503 if self._is_routed else 400)
            return False
        return True

    def _route(self, table: JSONMapping, probe: SimulatedRequest) -> None:
        host = virtual_host(table, probe) or {}
        self._note("host", host.get("name", f"none for {probe.headers[':authority']}"))
        if host.get("require_tls") and probe.transport != "tls":
            self._note("route", "redirected to HTTPS", status=301)
            return
        for route in host.get("routes", ()):
            if part := mismatch(route["match"], probe):
                self._note("skipped", f"{part} does not match", origin_of(route))
            else:
                self._act(route, probe)
                return
        self._note("route", "no route matches (NR)", status=404)

    def _passes_ingress(self, filters: JSONMapping, probe: SimulatedRequest, origin: tuple[str, str]) -> bool:
        """Follow the access annotations of an Ingress, given its route's ``filters``."""
        address, ranges = (filters.get(name, {}).get("rbac", {}) for name in (CLIENT_ADDRESS, SOURCE_RANGES))
        for rules in filter(None, (address.get("rules"), ranges.get("rules"))):
            policies = {name: policy for name, policy in rules["policies"].items() if name != UNCHECKED}
            if not self._passes(self._source, {"rules": rules | {"policies": policies}}, probe):
                return False
        if "shadow_rules" in address and not _matching_rule(address["shadow_rules"], probe):
            self._note("policy", "the client's address needs no login", origin)
            return True
        script = filters.get(ACCESS, {}).get("filter_context", {}).get("route", {})
        if "auth" in script:
            self._note("policy", f"{script['auth']['cluster']} is taken to consent", origin)
            if script["satisfies_any"]:
                return True
        if BASIC_AUTH in filters:
            if "authorization" not in probe.headers:
                self._note("policy", "a password is required", origin, 401)
                return False
            self._note("policy", "the password is taken to be right", origin)
        return True

    def _act(self, route: JSONMapping, probe: SimulatedRequest) -> None:
        origin, action = origin_of(route), route.get("route")
        self._note("route", route.get("name") or "matches", origin)
        filters = route.get("typed_per_filter_config", {})
        if not self._passes_ingress(filters, probe, origin):
            return
        faults = filters.get("envoy.filters.http.fault", {})
        for name in sorted(faults.keys() & {"delay", "abort"}, reverse=True):
            share = faults[name].get("percentage", {}).get("numerator", 0) / 10_000
            value = next(value for key, value in faults[name].items() if key != "percentage")
            self._note("fault", f"{name} {value} for {share:g}%", origin)
            if name == "abort" and share == 100:
                self.found.status = faults[name].get("http_status", 200)
                return
        if "redirect" in route:
            codes = {name: code for code, name in REDIRECT_CODES.items()}
            self._note("answer", "redirected", origin, codes.get(route["redirect"].get("response_code"), 301))
        elif action is None:
            self._note("answer", "by the proxy itself", origin, route["direct_response"]["status"])
        else:
            changed = _rewritten(route, probe)
            if changed != probe.headers:
                self._note(
                    "rewrite",
                    ", ".join(
                        f"{name}={changed.get(name, '')}"
                        for name in sorted({name for name, _ in changed.items() ^ probe.headers.items()})
                    ),
                    origin,
                )
            if action.get("timeout", "0s") != "0s":
                self._note("timeout", action["timeout"], origin)
            for mirror in action.get("request_mirror_policies", ()):
                self._note("mirror", mirror["cluster"], origin)
            self._forward(action, replace(_decrypted(probe), headers=changed))

    def _forward(self, action: JSONMapping, probe: SimulatedRequest) -> None:
        targets = action.get("weighted_clusters", {}).get("clusters") or [
            {"name": action.get("cluster", ""), "weight": 1}
        ]
        for target in targets:
            name, share = target["name"], 100 * target["weight"] / sum(target["weight"] for target in targets)
            self.found.clusters[name] = self.found.clusters.get(name, 0) + share
            if cluster := self._first(self._source, CLUSTER, name):
                self._note("cluster", f"{share:.4g}% {name}", origin_of(cluster))
                self._connect(cluster, probe)
            else:
                self._note(
                    "cluster",
                    f"{share:.4g}% {name}: no such service, port or subset (NC)",
                    status=500 if "cluster_not_found_response_code" in action else 503,
                )

    def _connect(self, cluster: JSONMapping, probe: SimulatedRequest) -> None:
        if cluster.get("type") == "ORIGINAL_DST":
            self._note("endpoints", "the address that the application asked for")
            port = cluster.get("original_dst_lb_config", {}).get("upstream_port_override", probe.port)
            self._deliver(_tls_context(cluster), replace(probe, port=port))
            return
        assignment = cluster.get("load_assignment") or self._first(self._source, ENDPOINTS, cluster["name"])
        endpoints = [
            lb_endpoint
            for group in assignment.get("endpoints", ())
            if not group.get("priority")
            for lb_endpoint in group.get("lb_endpoints", ())
        ]
        if not endpoints and "|" in cluster["name"] and not self._world.all("EndpointSlice"):
            self._note("endpoints", "not known without a cluster")
            return
        if not endpoints:
            is_blocked = cluster["name"] == BLACK_HOLE
            self._note("endpoints", "the destination is blocked" if is_blocked else "none is ready (UH)", status=503)
            return
        is_mutual = "envoy.transport_socket_match" in endpoints[0].get("metadata", {}).get("filter_metadata", {})
        context = _tls_context(cluster.get("transport_socket_matches", [cluster])[0 if is_mutual else -1])
        sockets = [endpoint["endpoint"]["address"].get("socket_address", {}) for endpoint in endpoints]
        listed = ", ".join(
            f"{socket.get('address', 'unix')}:{socket.get('port_value', '')}" for socket in sockets[:3]
        ) + (f" and {len(sockets) - 3} more" if sockets[3:] else "")
        self._note(
            "endpoints",
            f"{listed} by {'mutual TLS' if 'istio' in _alpn(context) else 'TLS' if context else 'plain text'}",
        )
        self._deliver(
            context, replace(probe, address=sockets[0].get("address", ""), port=sockets[0].get("port_value", 0))
        )

    def _deliver(self, context: JSONMapping, probe: SimulatedRequest) -> None:
        """Follow a connection, with the upstream TLS settings ``context``, into the proxy at its address, if any."""
        outer, alpn, inner = replace(probe, remote_address=""), _alpn(context), None
        if context:
            protocols = alpn if self._is_routed else alpn[-1:]
            outer = replace(outer, transport="tls", protocols=protocols, server_name=context.get("sni", ""))
        if "istio" in alpn:
            identity = self._world.settings.spiffe_id(self._source.namespace, self._source.service_account)
            outer, inner = replace(outer, principal=identity), probe
        for pod in [
            pod for pod in self._world.all("Pod") if pod.spec["address"] == probe.address and pod.spec["hasProxy"]
        ][:1]:
            self._receive(pod, outer, inner)

    def _receive(self, pod: Config, probe: SimulatedRequest, inner: SimulatedRequest | None) -> None:
        server = _proxy_of(self._world, pod, self._connected)
        if server.type == ROUTER:
            self._note("server", f"the gateway {pod.name}.{pod.namespace}, which routes it anew")
            return
        listener = self._first(server, LISTENER, *(f"{host}_{probe.port}" for host in (ANY_ADDRESS, probe.address)))
        if listener.get("traffic_direction") != "INBOUND":
            listener = self._first(server, LISTENER, "virtualInbound")
        if not (listener or server.captures):
            self._note("server", f"the connection bypasses the proxy of {pod.name} (interceptionMode NONE)")
            if inner:
                self._note("protocol", "the TLS handshake fails", status=503)
            return
        seen = inspected(listener, probe)
        chain = filter_chain(listener, seen)
        origin = next(
            ((policy.origin, "spec") for policy in reversed(hierarchy(self._world, "PeerAuthentication", server))),
            ("", ""),
        )
        self._note(
            "server", f"{pod.name} {'takes' if chain else 'refuses'} the connection", origin, 0 if chain else 503
        )
        if not chain or not self._is_understood(chain, probe, inner):
            return
        last = chain["filters"][-1]["typed_config"]
        seen = seen if "transport_socket" in chain else replace(seen, principal="")
        if "http_filters" in last:
            self._is_authorized(server, chain, received_by(last, seen))
        elif not self._is_authorized(server, chain, seen) and self._is_routed:
            self._note("answer", "the server's proxy has closed the connection (UC)", status=503)

    def _is_authorized(self, proxy: Workload, chain: JSONMapping, probe: SimulatedRequest) -> bool:
        seen = replace(probe, claims={})
        for http_filter in (*chain["filters"], *chain["filters"][-1]["typed_config"].get("http_filters", ())):
            config = http_filter.get("typed_config", {})
            if http_filter["name"].endswith(".jwt_authn"):
                decision, status = _token_verdict(config, probe.claims)
                if decision:
                    self._note("token", decision, status=status)
                if status:
                    return False
                seen = probe
            elif http_filter["name"].endswith(".rbac") and not self._passes(proxy, config, seen):
                return False
        return True

    def _passes(self, proxy: Workload, config: JSONMapping, probe: SimulatedRequest) -> bool:
        if shadow := _matching_rule(config.get("shadow_rules", {}), probe):
            is_custom = "ext_authz" in config.get("shadow_rules_stat_prefix", "")
            self._note("policy", "an external authorizer decides" if is_custom else "matches in a dry run", shadow)
        if "rules" not in config:
            return True
        action, rule = config["rules"].get("action", "ALLOW"), _matching_rule(config["rules"], probe)
        if rule:
            self._note(
                "policy",
                {"ALLOW": "allowed", "DENY": "denied", "LOG": "audited"}[action],
                rule,
                403 if action == "DENY" else 0,
            )
        elif action == "ALLOW":
            asked = (
                policy.origin
                for policy in applying_to(self._world, "AuthorizationPolicy", proxy)
                if policy.spec.get("action", action) == action
            )
            self._note("policy", "no rule allows it", (", ".join(asked), "spec.rules"), 403)
        return bool(action != ("DENY" if rule else "ALLOW"))


def _tls_context(holder: JSONMapping) -> JSONMapping:
    """Return the TLS settings of a cluster or of one of its transport socket matches; empty for plain text."""
    config: JSONMapping = holder.get("transport_socket", {}).get("typed_config", {})
    return _tls_context(config) if "transport_socket" in config else config if "common_tls_context" in config else {}


def _alpn(context: JSONMapping) -> Sequence[str]:
    return tuple(context.get("common_tls_context", {}).get("alpn_protocols", ()))


def _demands_mesh_identity(context: JSONMapping) -> bool:
    return any(name == "name" and value == ROOT_CERTIFICATE for _, name, value in walk(context))


def _decrypted(probe: SimulatedRequest) -> SimulatedRequest:
    return replace(probe, transport="raw_buffer", server_name="", protocols=("http/1.1",) if probe.is_http else ())


def _token_verdict(config: JSONMapping, claims: JSONMapping) -> tuple[str, int]:
    """Return what the JWT filter makes of a token with these claims, and the status if it rejects the request."""
    if not claims:
        is_required = any("requires_all" in rule.get("requires", {}) for rule in config.get("rules", ()))
        return ("a token is required", 401) if is_required else ("", 0)
    issuers = [one for one in config["providers"].values() if one.get("issuer") in (None, claims.get("iss"))]
    if not issuers:
        return "unknown issuer", 401
    audiences = claims["aud"] if isinstance(claims.get("aud"), list) else [claims.get("aud")]
    if all("audiences" in one and not any(name in audiences for name in one["audiences"]) for one in issuers):
        return "not for this audience", 403
    return "taken to be valid", 0


def _matching_rule(rules: JSONMapping, probe: SimulatedRequest) -> tuple[str, str] | None:
    for name, policy in sorted(rules.get("policies", {}).items()):
        if all(any(holds(term, probe) for term in policy[side]) for side in ("principals", "permissions")):
            found = re.fullmatch(r"ns\[(.*)\]-policy\[(.*)\]-rule(.*)", name)
            return (f"AuthorizationPolicy {found[1]}/{found[2]}", f"spec.rules{found[3]}") if found else (name, "")
    return None


def _rewritten(route: JSONMapping, probe: SimulatedRequest) -> dict[str, str]:
    action, removed = route["route"], [name.lower() for name in route.get("request_headers_to_remove", ())]
    headers = {name: value for name, value in probe.headers.items() if name not in removed}
    for header in route.get("request_headers_to_add", ()):
        name, value = header["header"]["key"].lower(), header["header"].get("value", "")
        headers[name] = f"{headers[name]},{value}" if name in headers and "append_action" not in header else value
    if "prefix_rewrite" in action:
        headers[":path"] = action["prefix_rewrite"] + headers[":path"][len(route["match"].get("prefix", probe.path)) :]
    if rewrite := action.get("regex_rewrite"):
        template = re.sub(r"\\(\d)", r"${\1}", rewrite.get("substitution", "").replace("$", "$$"))
        headers[":path"] = (
            Regex(rewrite["pattern"]["regex"]).replace_all(probe.path, template) + headers[":path"][len(probe.path) :]
        )
    return headers | {":authority": action.get("host_rewrite_literal", headers[":authority"])}

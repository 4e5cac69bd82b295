"""The work of Istio's pilot-agent, done by static Envoy listeners: readiness, probes, merged metrics and draining."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate import tls
from sextant._systems.mesh.generate.envoy import (
    INBOUND_SOURCE,
    ROUTER_FILTER,
    address,
    extension,
    http_options,
    static_cluster,
)
from sextant._systems.mesh.generate.filters import CONNECTION_MANAGER
from sextant._systems.mesh.generate.schema import Cluster, Extension
from sextant._systems.mesh.model.workloads import ANY_ADDRESS, LOOPBACK

ADMIN_PORT: Final = 15000
PROBE_PORT: Final = 15020
STATUS_PORT: Final = 15021
METRICS_PORT: Final = 15090
READY_PATH: Final = "/healthz/ready"
METRICS_PATH: Final = "/stats/prometheus"
DRAIN_PATH: Final = "/drain"
_DRAIN_HEADER: Final = "x-drain-token"
_METRICS_BYTES: Final = 64 << 20


class ScrapeTarget(NamedTuple):
    """A port and path at which the application serves Prometheus metrics."""

    port: int
    path: str


@dataclass(frozen=True, slots=True)
class Agent:
    """The pod-specific settings of the listeners that stand in for pilot-agent."""

    peer: str = ""
    """The workload's own peer metadata. It may refer to the container's environment, as in ``$(POD_NAME)``."""
    targets: Sequence[ScrapeTarget] = ()
    drain_token: str = ""
    """What the preStop hook presents, since anyone can reach its port. Without one, the proxy cannot be drained."""
    linger_seconds: float | None = None
    """How long a gateway goes on serving while it drains. A sidecar (None) serves until the application has ended."""

    @property
    def drain_hook(self) -> JSONObject:
        headers = [{"name": _DRAIN_HEADER, "value": self.drain_token}]
        return {"httpGet": {"path": DRAIN_PATH, "port": PROBE_PORT, "httpHeaders": headers}}


def agent_clusters(agent: Agent, probes: Mapping[str, JSONMapping]) -> list[Cluster]:
    ports = {"admin": ADMIN_PORT, "envoy-status": STATUS_PORT, "envoy-metrics": METRICS_PORT}
    ports |= {_metrics_cluster(target): target.port for target in agent.targets}
    return [
        *(static_cluster(name, LOOPBACK, port) for name, port in ports.items()),
        *(_probe_cluster(path, probe) for path, probe in probes.items()),
    ]


def agent_listeners(agent: Agent, probes: Mapping[str, JSONMapping]) -> list[JSONObject]:
    """Return the listeners on ports 15021, 15090 and 15020. ``probes`` are the application's, by their new path."""
    # Without an Accept header, Envoy answers in the text format, which the script reads.
    metrics = _route(METRICS_PATH, "admin", f"{METRICS_PATH}?usedonly") | {"request_headers_to_remove": ["accept"]}
    static = {"clusters": 1 + len(agent_clusters(agent, probes)), "listeners": 3}  # with the control plane's cluster
    readiness = _script("readiness", STATIC=_lua(static))
    return [
        _listener(STATUS_PORT, [_route(READY_PATH, "admin", "/ready")], [readiness]),
        _listener(METRICS_PORT, [metrics], [_script("metrics", OWN=f'"{agent.peer}"')])
        | {"per_connection_buffer_limit_bytes": _METRICS_BYTES},
        _status_listener(agent, probes),
    ]


def _lua(value: object) -> str:
    """Return a Lua literal. Strings are escaped so that neither Lua nor the kubelet's ``$(NAME)`` interprets them."""
    if isinstance(value, Mapping):
        return "{" + ",".join(f"[{_lua(key)}]={_lua(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "{" + ",".join(map(_lua, value)) + "}"
    if isinstance(value, int):
        return str(value)
    escaped = re.sub(rb"[^\w/?&=.-]", lambda match: b"\\%03d" % match[0][0], str(value).encode())
    return f'"{escaped.decode()}"'


@cache
def _source(name: str) -> str:
    """Return a script without its comments and indentation, since every pod's spec carries it."""
    lines = map(str.strip, files("sextant._systems.mesh").joinpath("assets", f"{name}.lua").read_text().splitlines())
    return "\n".join(line for line in lines if line and not line.startswith("--"))


def _script(name: str, **constants: str) -> Extension:
    code = "".join(f"local {key} = {literal}\n" for key, literal in constants.items()) + _source(name)
    return extension("filters.http.lua.v3.Lua", default_source_code={"inline_string": code})


def _route(path: str, cluster: str, target: str) -> JSONObject:
    return {"match": {"path": path}, "route": {"cluster": cluster, "prefix_rewrite": target, "timeout": "0s"}}


def _action(name: str, match: JSONObject) -> JSONObject:
    """Return a route whose work is done by the script of port 15020."""
    return {"match": match, "metadata": _script_action(name), "direct_response": {"status": 200}}


def _script_action(name: str) -> JSONObject:
    return {"filter_metadata": {"envoy.filters.http.lua": {"action": name}}}


def _headers(wanted: Mapping[str, str]) -> list[JSONObject]:
    return [{"name": name, "string_match": {"exact": value}} for name, value in wanted.items()]


def _plain_get(path: str, others: Mapping[str, str] | None = None) -> JSONObject:
    return {"path": path, "headers": _headers({":method": "GET", ":path": path, **(others or {})})}


def _listener(port: int, routes: list[JSONObject], filters: list[Extension]) -> JSONObject:
    table = {"validate_clusters": False, "virtual_hosts": [{"name": "local", "domains": ["*"], "routes": routes}]}
    manager = extension(
        CONNECTION_MANAGER, stat_prefix="agent", route_config=table, http_filters=[*filters, ROUTER_FILTER]
    )
    return {"name": f"agent_{port}", "address": address(ANY_ADDRESS, port), "filter_chains": [{"filters": [manager]}]}


def _metrics_cluster(target: ScrapeTarget) -> str:
    return f"app-metrics-{target.port}"


def _probe_cluster(path: str, probe: JSONMapping) -> Cluster:
    fields: JSONObject = {"upstream_bind_config": {"source_address": {"address": INBOUND_SOURCE, "port_value": 0}}}
    check = {
        "timeout": "1s",
        "interval": "2s",
        "no_traffic_interval": "2s",
        "healthy_threshold": 1,
        "unhealthy_threshold": 1,
        "reuse_connection": False,
    }
    if probe["kind"] == "tcpSocket":
        fields["health_checks"] = [check | {"tcp_health_check": {}}]
    elif probe["kind"] == "grpc":
        fields["health_checks"] = [
            check | {"grpc_health_check": {"service_name": probe.get("service") or "", "authority": "localhost"}}
        ]
        fields["typed_extension_protocol_options"] = http_options(explicit_http_config={"http2_protocol_options": {}})
    elif probe.get("scheme") == "HTTPS":
        fields["transport_socket"] = tls.upstream({})
    return static_cluster(path, "$(INSTANCE_IP)", probe["port"], **fields)


def _status_listener(agent: Agent, probes: Mapping[str, JSONMapping]) -> JSONObject:
    """Return the listener on port 15020. HTTP probes and hooks are proxied, and Envoy performs the others itself.

    The port is outside mutual TLS and authorization, so it passes only a GET of the fixed path, without body or query.
    """
    proxied = {path: probe for path, probe in probes.items() if probe["kind"] == "httpGet"}
    routes = [
        _route(READY_PATH, "envoy-status", READY_PATH),
        _action("merge", {"path": METRICS_PATH}),
        *(
            _route(path, path, "/" + probe.get("path", "").removeprefix("/"))
            | {"match": _plain_get(path), "metadata": _script_action("probe")}
            for path, probe in proxied.items()
        ),
    ]
    filters = [
        extension(
            "filters.http.health_check.v3.HealthCheck",
            pass_through_mode=False,
            headers=_headers({":path": path}),
            cluster_min_healthy_percentages={path: {"value": 100}},
        )
        for path in probes
        if path not in proxied
    ]
    # The listeners stay open; HTTP clients are only asked to take their connections elsewhere.
    drain = "/drain_listeners?graceful&skip_exit" + ("&inboundonly" if agent.linger_seconds is None else "")
    targets = [(_metrics_cluster(target), target.path) for target in agent.targets]
    ports = {path: probe["port"] for path, probe in proxied.items()}
    filters.append(_script("status", PORTS=_lua(ports), TARGETS=_lua(targets), DRAIN=_lua(drain)))
    if agent.drain_token:
        hook = _plain_get(DRAIN_PATH, {_DRAIN_HEADER: agent.drain_token})
        routes.append(_action("drain", hook))
        if agent.linger_seconds:
            delay = {"fixed_delay": f"{agent.linger_seconds:.3f}s", "percentage": {"numerator": 100}}
            filters.append(extension("filters.http.fault.v3.HTTPFault", delay=delay, headers=hook["headers"]))
    return _listener(PROBE_PORT, routes, filters)

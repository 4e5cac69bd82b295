"""Envoy's bootstrap. There is no pilot-agent: Envoy presents the pod's token and answers probes itself."""

from collections.abc import Mapping
from typing import Any, Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate import tls
from sextant._systems.mesh.generate.envoy import ADS, address, extension, http_options, static_cluster, typed
from sextant._systems.mesh.generate.ingress_filters import CONTROL_PLANE
from sextant._systems.mesh.generate.readiness import READINESS_LAYER
from sextant._systems.mesh.generate.schema import ConfigSource
from sextant._systems.mesh.inject.agent import ADMIN_PORT, Agent, agent_clusters, agent_listeners
from sextant._systems.mesh.model.workloads import LOOPBACK
from sextant._systems.mesh.xds.resources import SECRET

TRUST_BUNDLE: Final = "istio-ca-root-cert"
TRUST_DIRECTORY: Final = "/var/run/secrets/istio"
TOKEN_DIRECTORY: Final = "/var/run/secrets/tokens"  # noqa: S105 - a path
_SERVER: Final = CONTROL_PLANE
_HTTP2: Final = {"http2_protocol_options": {"connection_keepalive": {"interval": "30s", "timeout": "30s"}}}
_NO_CONNECTION_LIMIT: Final = {
    "name": "envoy.resource_monitors.global_downstream_max_connections",
    "typed_config": typed(
        "resource_monitors.downstream_connections.v3.DownstreamConnectionsConfig",
        max_active_downstream_connections=2**31 - 1,
    ),
}


def trust_bundle(roots: str) -> dict[str, str]:
    """Return the trust bundle files that are mounted into proxies, by file name.

    They include two SDS files through which Envoy watches the root certificates and its token.
    """
    secrets = {
        "token": {"generic_secret": {"secret": {"filename": f"{TOKEN_DIRECTORY}/istio-token"}}},
        "roots": {"validation_context": {"trusted_ca": {"filename": f"{TRUST_DIRECTORY}/root-cert.pem"}}},
    }
    described = {
        f"sds-{name}.json": orjson.dumps({"resources": [{"@type": SECRET, "name": name, **secret}]}).decode()
        for name, secret in secrets.items()
    }
    return {"root-cert.pem": roots, **described}


def bootstrap(node: JSONMapping, server: str, admin: JSONMapping, *, token: str = "", **cluster: Any) -> JSONObject:
    """Build an Envoy bootstrap that fetches all other configuration from the xDS ``server`` (``HOST:PORT``).

    ``node`` is Envoy's node, ``admin`` the address of its admin interface, and ``token`` a bearer token for the server.
    The proxy is not ready until it has received its configuration.
    """
    host, _, port = server.rpartition(":")
    service = {
        "envoy_grpc": {
            "cluster_name": _SERVER,
            "retry_policy": {"retry_back_off": {"base_interval": "0.25s", "max_interval": "5s"}},
        },
        "initial_metadata": [{"key": "authorization", "value": f"Bearer {token}"}] if token else [],
    }
    source = {
        "api_type": "DELTA_GRPC",
        "transport_api_version": "V3",
        "grpc_services": [service],
        "set_node_on_first_message_only": True,
    }
    patient = {**ADS, "initial_fetch_timeout": "0s"}
    defaults = {"typed_extension_protocol_options": http_options(explicit_http_config=_HTTP2)}
    by_name = {} if host.replace(".", "").isdecimal() else {"type": "STRICT_DNS", "dns_lookup_family": "V4_PREFERRED"}
    return {
        "node": node,
        "admin": {"address": admin},
        "layered_runtime": {"layers": [{"name": "mesh", "static_layer": {"re2.max_program_size.error_level": 32768}}]},
        "overload_manager": {"resource_monitors": [_NO_CONNECTION_LIMIT]},
        "dynamic_resources": {"ads_config": source, "cds_config": patient, "lds_config": patient},
        "cluster_manager": {"load_stats_config": source | {"api_type": "GRPC"}},
        "static_resources": {"clusters": [static_cluster(_SERVER, host, int(port), **(defaults | cluster), **by_name)]},
    }


def pod_bootstrap(
    node: JSONMapping, server: str, probes: Mapping[str, JSONMapping], agent: Agent | None = None
) -> JSONObject:
    """Build the Envoy bootstrap for a proxy in a pod.

    ``probes`` are the application's original probes, keyed by the path at which the proxy serves them.
    """
    token, roots = (
        ConfigSource(path_config_source={"path": f"{TRUST_DIRECTORY}/sds-{name}.json"}) for name in ("token", "roots")
    )
    credential = extension(
        "http.injected_credentials.generic.v3.Generic", credential={"name": "token", "sds_config": token}
    )
    filters = [
        extension("filters.http.credential_injector.v3.CredentialInjector", credential=credential),
        extension("filters.http.upstream_codec.v3.UpstreamCodec"),
    ]
    # workloads get certificates with URIs only, so a host name proves the control plane
    socket = tls.upstream(
        tls.trusting("roots", tls.alternative_names(["istiod."], "prefix"), roots) | {"alpn_protocols": ["h2"]}
    )
    options = http_options(explicit_http_config=_HTTP2, http_filters=filters)
    found = bootstrap(
        node, server, address(LOOPBACK, ADMIN_PORT), transport_socket=socket, typed_extension_protocol_options=options
    )
    if agent is not None:
        layer = {"name": READINESS_LAYER, "rtds_layer": {"name": READINESS_LAYER, "rtds_config": ADS}}
        found["layered_runtime"]["layers"].append(layer)
    found["stats_eviction_interval"] = "60s"
    static, agent = found["static_resources"], agent or Agent()
    static["clusters"] += agent_clusters(agent, probes)
    static["listeners"] = agent_listeners(agent, probes)
    return found

"""Helpers for Envoy configuration documents, shared by all generators. Fields that are None are omitted."""

import re
from collections.abc import Iterable
from ipaddress import ip_network
from typing import Any, Final, cast

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.cel.values import parse_duration
from sextant._systems.mesh.generate.schema import (
    Address,
    CidrRange,
    Cluster,
    ConfigSource,
    Extension,
    FractionalPercent,
    HeaderValueOption,
    ListenerFilter,
    LocalityLbEndpoints,
    Metadata,
    StringMatcher,
)
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.kinds import KINDS
from sextant._systems.mesh.xds.resources import PREFIX

ADS: Final[ConfigSource] = {"ads": {}, "resource_api_version": "V3"}
PASSTHROUGH: Final = "PassthroughCluster"
BLACK_HOLE: Final = "BlackHoleCluster"
OUTBOUND_PORT: Final = 15001
INBOUND_PORT: Final = 15006
INBOUND_SOURCE: Final = "127.0.0.6"
"""The source address of a sidecar's connections to its own application."""
PLAIN_HTTP: Final = ("http/1.0", "http/1.1", "h2c")


def typed(type_name: str, /, **fields: Any) -> JSONObject:
    return {"@type": f"{PREFIX}envoy.extensions.{type_name}", **fields}


def typed_struct(type_name: str, **fields: object) -> JSONObject:
    """Build the configuration of an extension whose message, or a field of it, is not among the bundled descriptors."""
    return {"@type": f"{PREFIX}xds.type.v3.TypedStruct", "type_url": typed(type_name)["@type"], "value": fields}


def extension(type_name: str, /, **fields: Any) -> Extension:
    """Build an Envoy extension config, such as a filter or transport socket, with its canonical name.

    Pass the fields as ``**TcpProxy(stat_prefix=...)``, with the class from ``schema``, to have them checked.
    """
    return {"name": f"envoy.{type_name.partition('.v3.')[0]}", "typed_config": typed(type_name, **fields)}


def listener_filter(type_name: str, /, **fields: Any) -> ListenerFilter:
    """Build an Envoy listener filter from its protobuf type name and the fields of its typed config."""
    named = extension(type_name, **fields)
    return {"name": named["name"], "typed_config": named["typed_config"]}


ROUTER_FILTER: Final = extension("filters.http.router.v3.Router")
TLS_INSPECTOR: Final = listener_filter("filters.listener.tls_inspector.v3.TlsInspector")
HTTP_INSPECTOR: Final = listener_filter("filters.listener.http_inspector.v3.HttpInspector")


def http_options(**fields: Any) -> JSONObject:
    """Build an Envoy cluster's ``typed_extension_protocol_options`` from the fields of HttpProtocolOptions."""
    name = "upstreams.http.v3.HttpProtocolOptions"
    return {f"envoy.extensions.{name}": typed(name, **fields)}


def address(host: str, port: int) -> Address:
    if host.startswith("unix://"):
        return {"pipe": {"path": host.removeprefix("unix://")}}
    return {"socket_address": {"address": host, "port_value": port}}


def static_cluster(name: str, host: str, port: int, **fields: Any) -> Cluster:
    endpoints: list[LocalityLbEndpoints] = [{"lb_endpoints": [{"endpoint": {"address": address(host, port)}}]}]
    cluster: Cluster = {"name": name, "load_assignment": {"cluster_name": name, "endpoints": endpoints}}
    return cluster | cast("Cluster", fields)


def cidr(text: str) -> CidrRange:
    network = ip_network(text, strict=False)
    return {"address_prefix": str(network.network_address), "prefix_len": network.prefixlen}


def seconds(text: str) -> float:
    """Parse a Go duration such as ``1m30s`` to seconds."""
    return parse_duration(text).nanos / 1e9


def duration(text: str | None) -> str | None:
    return None if text is None else f"{seconds(text):.9f}s"


def fraction(percent: float) -> FractionalPercent:
    return {"numerator": round(percent * 10_000), "denominator": "MILLION"}


def regex(pattern: str) -> StringMatcher:
    return {"safe_regex": {"regex": pattern}}


def glob(text: str, star: str = ".*") -> str:
    """Convert a glob pattern, in which only ``*`` is special, to a regular expression with ``star`` for each ``*``."""
    return star.join(map(re.escape, text.split("*")))


def header_values(pairs: Iterable[tuple[str, str]], *, append: bool) -> list[HeaderValueOption]:
    action = "APPEND_IF_EXISTS_OR_ADD" if append else "OVERWRITE_IF_EXISTS_OR_ADD"
    return [{"header": {"key": key, "value": value}, "append_action": action} for key, value in pairs]


def provenance(config: Config, field: str) -> Metadata:
    """Return Envoy metadata that records the source object and field of a piece of generated configuration."""
    kind = KINDS[config.kind]
    dashed = re.sub(r"(?<=.)(?=[A-Z][a-z])", "-", kind.kind).lower()
    path = f"/apis/{kind.api_version}/namespaces/{config.namespace}/{dashed}/{config.name}"
    return {"filter_metadata": {"istio": {"config": path}, "sextant": {"origin": config.origin, "field": field}}}


def origin_of(document: JSONMapping) -> tuple[str, str]:
    """Return the source object and field recorded in an Envoy document's metadata, or empty strings."""
    noted = document.get("metadata", {}).get("filter_metadata", {}).get("sextant", {})
    return noted.get("origin", ""), noted.get("field", "")

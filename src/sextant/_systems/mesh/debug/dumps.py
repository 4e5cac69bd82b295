"""A proxy's state and configuration as documents, and as the tables of ``istioctl proxy-config``."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from cryptography import x509

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate.envoy import origin_of
from sextant._systems.mesh.model.workloads import proxy_name
from sextant._systems.mesh.xds.discovery_server import Client, Group
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES, SECRET, Resource

SERVICES: Final = {"CDS": CLUSTER, "LDS": LISTENER, "EDS": ENDPOINTS, "RDS": ROUTES, "SDS": SECRET}
type Rows = Iterator[Sequence[object]]


def public_document(resource: Resource) -> JSONObject:
    """Return a resource as a document, with private keys and other secrets removed."""
    document = document_of(resource)
    if resource.type_url != SECRET or "validation_context" in document:
        return document
    chain = document.get("tls_certificate", {}).get("certificate_chain", {})
    return {
        "name": resource.name,
        "tls_certificate": {"certificate_chain": chain, "private_key": {"inline_string": "[redacted]"}},
    }


def sync_status(client: Client, group: Group, failure: str) -> JSONObject:
    def state(type_url: str) -> str:
        subscription = client.exchange.subscriptions.get(type_url)
        if subscription is None or not subscription.last:
            return "NOT SENT"
        if any(reason.type_url == type_url for reason in client.rejected):
            return "ERROR"
        return "STALE" if subscription.waiting or group.is_behind or failure else "SYNCED"

    errors = [f"{one.kind} {one.name}: {reason}" for one, reason in client.rejected.items()]
    return {
        "proxy": proxy_name(client.node),
        "proxy_type": client.node.id.partition("~")[0],
        "states": {name: state(type_url) for name, type_url in SERVICES.items()},
        "errors": [*errors, *filter(None, [failure])],
    }


def _cluster_rows(cluster: JSONMapping) -> Rows:
    name = cluster["name"]
    direction, port, subset, host = name.split("|") if name.count("|") == 3 else ("", "", "", name)
    yield host, port, subset, direction, cluster.get("type", "STATIC"), origin_of(cluster)[0]


def _destination(config: JSONMapping) -> str:
    if "http_filters" in config:
        return f"Route: {config.get('rds', {}).get('route_config_name') or config['route_config'].get('name')}"
    names = [cluster["name"] for cluster in config.get("weighted_clusters", {}).get("clusters", ())]
    return f"Cluster: {config.get('cluster', ', '.join(names))}"


def _listener_rows(listener: JSONMapping) -> Rows:
    socket = listener.get("address", {}).get("socket_address", {"address": listener["name"]})
    words = {
        "transport_protocol": "Trans",
        "application_protocols": "App",
        "server_names": "SNI",
        "destination_port": "Port",
    }
    for chain in list(filter(None, (*listener.get("filter_chains", ()), listener.get("default_filter_chain")))) or [{}]:
        match = chain.get("filter_chain_match", {})
        parts = [
            f"{word}: {','.join(match[key]) if isinstance(match[key], list) else match[key]}"
            for key, word in words.items()
            if key in match
        ]
        parts += [
            f"Addr: {prefix_range['address_prefix']}/{prefix_range.get('prefix_len', 0)}"
            for prefix_range in match.get("prefix_ranges", ())
        ]
        destination = _destination(chain["filters"][-1].get("typed_config", {})) if chain.get("filters") else ""
        yield socket["address"], socket.get("port_value"), "; ".join(parts) or "ALL", destination


def _route_rows(table: JSONMapping) -> Rows:
    for host in table.get("virtual_hosts", ()):
        for route in host.get("routes", ()):
            match = route["match"]
            path = (
                match.get("path")
                or match.get("safe_regex", {}).get("regex")
                or f"{match.get('prefix') or match.get('path_separated_prefix')}*"
            )
            conditions = [
                matcher["name"] for matcher in (*match.get("headers", ()), *match.get("query_parameters", ()))
            ]
            yield (
                table["name"],
                host["name"],
                min(host["domains"], key=len),
                " + ".join((path, *conditions)),
                " ".join(origin_of(route)).strip(),
            )


def _endpoint_rows(assignment: JSONMapping) -> Rows:
    for group in assignment.get("endpoints", ()):
        for lb_endpoint in group.get("lb_endpoints", ()):
            (address,) = lb_endpoint["endpoint"]["address"].values()
            yield (
                ":".join(map(str, address.values())),
                lb_endpoint.get("health_status"),
                "/".join(group.get("locality", {}).values()),
                assignment["cluster_name"],
            )


def _secret_rows(secret: JSONMapping) -> Rows:
    roots = secret.get("validation_context", {}).get("trusted_ca")
    if pem := (roots or secret.get("tls_certificate", {}).get("certificate_chain", {})).get("inline_string"):
        first = x509.load_pem_x509_certificates(pem.encode())[0]
        yield (
            secret["name"],
            "CA" if roots else "Cert Chain",
            f"{first.serial_number:x}",
            f"{first.not_valid_after_utc:%FT%TZ}",
            f"{first.not_valid_before_utc:%FT%TZ}",
        )


class View(NamedTuple):
    type_url: str
    columns: Sequence[str]
    rows: Callable[[JSONMapping], Rows]


VIEWS: Final = {
    "clusters": View(
        CLUSTER, ("SERVICE FQDN", "PORT", "SUBSET", "DIRECTION", "TYPE", "DESTINATION RULE"), _cluster_rows
    ),
    "listeners": View(LISTENER, ("ADDRESSES", "PORT", "MATCH", "DESTINATION"), _listener_rows),
    "routes": View(ROUTES, ("NAME", "VHOST NAME", "DOMAINS", "MATCH", "VIRTUAL SERVICE"), _route_rows),
    "endpoints": View(ENDPOINTS, ("ENDPOINT", "STATUS", "LOCALITY", "CLUSTER"), _endpoint_rows),
    "secrets": View(SECRET, ("RESOURCE NAME", "TYPE", "SERIAL NUMBER", "NOT AFTER", "NOT BEFORE"), _secret_rows),
}

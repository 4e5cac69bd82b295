"""The backends of Ingresses.

Envoy takes a backend's protocol and connect timeout from its cluster. An Ingress that sets them is routed to a subset
of its own, so that other routes to the same Service stay as they are.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.model.auth_targets import auth_service
from sextant._systems.mesh.model.canaries import canary_of
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import served_ingresses
from sextant._systems.mesh.model.ingress_annotations import Annotations, annotations_of
from sextant._systems.mesh.model.ingress_paths import default_path, paths_of
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import canonical_host, services_named
from sextant._systems.mesh.model.services import Service
from sextant._systems.mesh.model.sidecar_scope import subsets_of, traffic_policy

SUBSET_PREFIX: Final = "sextant-ingress-"


def destination(world: World, ingress: Config, backend: JSONMapping) -> tuple[str, int]:
    """Return the host and port of an Ingress's backend; the port is 0 if the Service has none of that name."""
    reference, root = backend.get("service", {}), world.settings.root_namespace
    hostname, wanted = world.hostname(reference.get("name", ""), ingress.namespace), reference.get("port", {})
    ports = (port for service in services_named(world, hostname, root) for port in service.ports)
    named = (port.number for port in ports if port.name == wanted.get("name"))
    return canonical_host(world, hostname, root), wanted.get("number") or next(named, 0)


def subset_name(annotations: Annotations) -> str:
    """Return the subset that an Ingress's backends use; "" for the whole service."""
    protocol = annotations.backend_protocol or "HTTP"
    if protocol == "HTTP" and not annotations.connect_seconds:
        return ""
    return f"{SUBSET_PREFIX}{protocol.lower()}-{annotations.connect_seconds}"


@derived
def _subsets(world: World) -> Mapping[str, Mapping[str, tuple[Config, Annotations]]]:
    """Return, by service host, the subsets that Ingresses use, each with the oldest such Ingress and its settings."""
    by_host: dict[str, dict[str, tuple[Config, Annotations]]] = {}
    for ingress in served_ingresses(world, ""):
        for host, settings in _subset_users(world, ingress):
            by_host.setdefault(host, {}).setdefault(subset_name(settings), (ingress, settings))
    return by_host


def _subset_users(world: World, ingress: Config) -> Iterator[tuple[str, Annotations]]:
    """Yield the hosts that an Ingress calls through a subset, each with the settings of that subset."""
    annotations = annotations_of(world, ingress)
    auth = annotations.external_auth
    if auth and auth.is_tls and (host := auth_service(world, ingress.namespace, auth)):
        yield host, replace(annotations, backend_protocol="HTTPS", connect_seconds=0)
    if subset_name(annotations):
        for path in filter(None, (*paths_of(world, ingress), default_path(ingress))):
            yield destination(world, ingress, path.backend)[0], annotations
            if canary := canary_of(world, ingress, path):
                yield destination(world, ingress, canary[1].backend)[0], annotations


def with_ingress_subsets(world: World, service: Service, rule: Config | None) -> Config | None:
    """Return a service's merged DestinationRule, or a substitute for none, with the subsets of its Ingresses."""
    if not (ingresses := _subsets(world).get(service.hostname)):
        return rule
    subsets = dict(subsets_of(rule))
    for name, (_, annotations) in ingresses.items():
        settings = [
            _overridden(traffic_policy(rule, port.number, ""), annotations) | {"port": {"number": port.number}}
            for port in service.ports
        ]
        subsets[name] = {"trafficPolicy": {"portLevelSettings": settings}}
    source = rule or replace(next(iter(ingresses.values()))[0], spec={})
    return replace(source, spec={**source.spec, "subsets": subsets})


def _overridden(policy: JSONObject, annotations: Annotations) -> JSONObject:
    pool = dict(policy.get("connectionPool", {}))
    if annotations.connect_seconds:
        pool["tcp"] = {**pool.get("tcp", {}), "connectTimeout": f"{annotations.connect_seconds}s"}
    if annotations.backend_protocol.startswith("GRPC"):
        pool["http"] = {**pool.get("http", {}), "h2UpgradePolicy": "UPGRADE", "useClientProtocol": False}
    # ingress-nginx does not verify a backend either; a DestinationRule's own TLS settings take precedence
    tls = {"tls": {"mode": "SIMPLE", "insecureSkipVerify": True}} if annotations.backend_protocol.endswith("S") else {}
    return tls | policy | {"connectionPool": pool}

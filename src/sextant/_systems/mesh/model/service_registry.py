"""The service registry: all services of the mesh, and the resolution of host names to them."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.model import service_entry
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import (
    ALIAS,
    EXPORT_TO,
    PROTOCOLS,
    SERVER_FIRST_PORTS,
    Port,
    Protocol,
    Service,
)

DISTRIBUTION: Final = "networking.istio.io/traffic-distribution"


def _kubernetes_port(port: JSONMapping) -> Port:
    name, number = port.get("name", ""), port["port"]
    declared = "udp" if port.get("protocol", "TCP") != "TCP" else (port.get("appProtocol") or name).lower()
    protocol = PROTOCOLS.get(
        declared.partition("-")[0], Protocol.TCP if number in SERVER_FIRST_PORTS else Protocol.AUTO
    )
    return Port(number, name, protocol, port.get("targetPort") or number, declared.startswith("grpc-web"))


@derived
def _default_distribution(world: World, namespace: str) -> str:
    found = world.get("Namespace", "", namespace)
    return found.annotations.get(DISTRIBUTION, "") if found else ""


@derived
def declared_by(world: World, config: Config) -> Sequence[Service]:
    """Return the services of a Service or a ServiceEntry."""
    spec, default_export = config.spec, world.settings.default_service_export_to or ("*",)
    asked = spec.get("trafficDistribution") or config.annotations.get(DISTRIBUTION)
    distribution = str(asked or _default_distribution(world, config.namespace)).lower()
    prefers_zone = distribution in ("preferclose", "prefersamezone", "prefersamenode")
    prefers_node = distribution == "prefersamenode"
    if config.kind == "ServiceEntry":
        entries = service_entry.services_of(config, default_export, prefers_zone=prefers_zone)
        return [replace(entry, prefers_node=prefers_node) for entry in entries]
    is_alias = spec.get("type") == "ExternalName"
    service = Service(
        hostname=world.hostname(config.name, config.namespace),
        source=config,
        # of two ports with one number, the one that is not UDP gets the cluster
        ports=sorted(map(_kubernetes_port, spec.get("ports") or ()), key=lambda port: port.protocol is Protocol.UDP),
        addresses=[
            cluster_ip
            for cluster_ip in spec.get("clusterIPs") or [spec.get("clusterIP")]
            if cluster_ip and cluster_ip != "None"
        ],
        export_to=config.annotations.get(EXPORT_TO, "").replace(",", " ").split() or default_export,
        resolution=ALIAS if is_alias else "STATIC",
        selector=spec.get("selector") or {},
        is_external=is_alias,
        prefers_zone=prefers_zone,
        prefers_node=prefers_node,
    )
    return [service]


@derived
def services_in(world: World, index: str) -> Sequence[Service]:
    """Return the mesh services under the lookup key ``index``: Kubernetes Services first, then ServiceEntries.

    ``index`` is, for example, a namespace or ``host:NAME``.
    """
    configs = (*world.all("Service", index), *world.all("ServiceEntry", index))
    return [service for config in configs for service in declared_by(world, config)]


@derived
def services_named(world: World, hostname: str, namespace: str) -> Sequence[Service]:
    """Return the services that a host name resolves to for clients in ``namespace``.

    There can be several, because ServiceEntries of one namespace may each add ports.
    """
    found = claimants(world, hostname, namespace)
    return [service for service in found if service.namespace == found[0].namespace]


def claimants(world: World, hostname: str, namespace: str) -> list[Service]:
    """Return all services with this host name that are visible to a namespace, in order of precedence.

    Kubernetes Services come first, then the namespace's own, then the oldest.
    """
    found = (
        service
        for service in services_in(world, f"host:{hostname}")
        if service.hostname == hostname and service.is_visible(namespace)
    )
    return sorted(found, key=lambda one: (one.source.kind != "Service", one.namespace != namespace))


def canonical_host(world: World, hostname: str, namespace: str) -> str:
    """Resolve a chain of ExternalName Services to its last host name, which may be unknown to the mesh.

    If the chain forms a cycle, the name is returned unchanged.
    """
    host, seen = hostname, set[str]()
    while (found := services_named(world, host, namespace)) and found[0].is_alias:
        if host in seen:
            return hostname
        seen.add(host)
        host = found[0].source.external_name
    return host


def aliases_of(world: World, service: Service, namespace: str) -> list[Service]:
    """Return the ExternalName Services that resolve to ``service``, directly or indirectly."""
    found, pending = [], [] if service.is_alias else [service]
    while pending:
        for config in world.all("Service", f"alias:{pending.pop().hostname}"):
            new = [
                declared
                for declared in declared_by(world, config)
                if declared.is_visible(namespace) and declared.hostname != service.hostname
            ]
            found += new
            pending += new
    return found

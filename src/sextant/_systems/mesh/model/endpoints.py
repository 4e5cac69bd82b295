"""The endpoints of services."""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.locality import Locality, augmented, pod_locality
from sextant._systems.mesh.model.peers import Peer
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_in
from sextant._systems.mesh.model.services import Service

TLS_MODE: Final = "security.istio.io/tlsMode"


class Endpoint(NamedTuple):
    """One backend instance of a service. ``ports`` maps service port names to this endpoint's ports."""

    address: str
    ports: Mapping[str, int]
    labels: Mapping[str, str]
    locality: Locality = Locality()
    account: str = ""
    has_proxy: bool = False
    weight: int = 1
    peer: str = ""
    """The workload's peer metadata, if it is known."""


@derived
def endpoints_of(world: World, service: Service) -> Sequence[Endpoint]:
    """Return a service's ready endpoints.

    STATIC ServiceEntries for the same host in the same namespace combine their endpoints.
    """
    found = _own_endpoints(world, service)
    is_pooled = service.source.kind == "ServiceEntry" and service.resolution == "STATIC"
    for other in services_in(world, f"host:{service.hostname}") if is_pooled else ():
        if other.source.key != service.source.key and _pool(other) == _pool(service):
            names = {port.name: theirs.name for port in service.ports if (theirs := other.port(port.number))}
            for one in _own_endpoints(world, other) if names else ():
                found.append(one._replace(ports={ours: one.ports[name] for ours, name in names.items()}))
    return sorted(found, key=lambda one: one.address)


def _pool(service: Service) -> object:
    return service.source.kind, service.hostname, service.namespace, service.resolution, set(service.export_to)


def _own_endpoints(world: World, service: Service) -> list[Endpoint]:
    spec = service.source.spec
    if service.source.kind == "Service":
        found = list(_from_slices(world, service))
    else:
        found = [_from_entry(world, service, endpoint, {}) for endpoint in spec.get("endpoints", ())]
        for pod in world.all("Pod", service.namespace) if service.selector else ():
            if pod.spec["isReady"] and service.selects(pod.labels):
                found.append(_from_pod(world, pod, pod.spec["address"], _target_ports(service, {})))
    for entry in world.all("WorkloadEntry", service.namespace) if service.selector else ():
        if _is_usable(service, entry.spec.get("address", "")) and service.selects(
            {**entry.spec.get("labels", {}), **entry.labels}
        ):
            endpoint = _from_entry(world, service, entry.spec, entry.labels)
            found.append(endpoint._replace(peer=Peer.of(entry.name, entry.namespace, endpoint.labels).text))
    if not found and not service.selector and service.resolution.startswith("DNS"):
        return [Endpoint(service.hostname, _target_ports(service, {}), {})]
    return found


@derived
def identities_of(world: World, service: Service) -> Sequence[str]:
    """Return the SPIFFE IDs that a server may present for a service."""
    accounts = sorted({endpoint.account for endpoint in endpoints_of(world, service) if endpoint.account})
    domains = world.settings.trust_domains
    own = [f"spiffe://{domain}/ns/{service.namespace}/sa/{account}" for domain in domains for account in accounts]
    return [*own, *service.source.spec.get("subjectAltNames", ())]


def _is_usable(service: Service, address: str) -> bool:
    """Whether an address is valid for the service. Host names are valid only with DNS resolution."""
    try:
        ip_address(address)
    except ValueError:
        return address.startswith("unix://") or (bool(address) and service.resolution.startswith("DNS"))
    return True


def _from_slices(world: World, service: Service) -> Iterator[Endpoint]:
    for piece in world.all("EndpointSlice", f"{service.namespace}/{service.source.name}"):
        ports = {port.get("name") or "": port["port"] for port in piece.spec["ports"] if port.get("port")}
        for endpoint in piece.spec["endpoints"]:
            if (endpoint.get("conditions") or {}).get("ready") is False:
                continue
            target, address = endpoint.get("targetRef") or {}, endpoint["addresses"][0]
            if target.get("kind") != "Pod":
                locality = Locality(zone=endpoint.get("zone") or "")
                yield Endpoint(address, ports, augmented(world, {}, locality, endpoint.get("nodeName") or ""), locality)
            # until its pod is known, nobody can tell whether an endpoint needs mutual TLS
            elif pod := world.get("Pod", service.namespace, target.get("name", "")):
                yield _from_pod(world, pod, address, ports)


def _from_pod(world: World, pod: Config, address: str, ports: Mapping[str, int]) -> Endpoint:
    has_proxy = pod.labels.get(TLS_MODE) == "istio"
    locality = pod_locality(world, pod)
    labels = augmented(world, pod.labels, locality, pod.spec["nodeName"])
    account, peer = pod.spec["serviceAccountName"], Peer.of(pod.spec["workloadName"], pod.namespace, pod.labels)
    return Endpoint(address, ports, labels, locality, account, has_proxy, peer=peer.text)


def _from_entry(world: World, service: Service, spec: JSONMapping, own_labels: Mapping[str, str]) -> Endpoint:
    labels, account = {**spec.get("labels", {}), **own_labels}, spec.get("serviceAccount", "")
    locality = Locality(*spec.get("locality", "").split("/")[:3])
    return Endpoint(
        address=spec["address"],
        ports=_target_ports(service, spec.get("ports", {})),
        labels=augmented(world, labels, locality),
        locality=locality,
        account=account,
        has_proxy=labels.get(TLS_MODE, "istio" if account else "") == "istio",
        weight=spec.get("weight") or 1,
    )


def _target_ports(service: Service, own: Mapping[str, int]) -> dict[str, int]:
    return {
        port.name: own.get(port.name)
        or (port.target if isinstance(port.target, int) else own.get(port.target, port.number))
        for port in service.ports
    }

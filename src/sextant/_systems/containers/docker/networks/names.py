"""The names that a container can resolve: those on its own user-defined networks."""

from collections.abc import Iterator, Sequence

from sextant._systems.containers.docker.container import Container, Endpoint
from sextant._systems.containers.docker.networks.endpoints import dns_names, plugged
from sextant._systems.containers.docker.networks.network import PREDEFINED
from sextant._systems.kubernetes.node.dns import message as dns

_TTL = 600


def parse_link(link: str) -> tuple[str, str]:
    """Return the container and the alias of ``NAME[:ALIAS]``, or of ``/NAME:/PARENT/ALIAS`` as ``inspect`` has it."""
    name, _, alias = link.removeprefix("/").partition(":")
    return name, alias.rpartition("/")[2] or name


def members(containers: Sequence[Container], network_name: str) -> Iterator[tuple[Container, Endpoint]]:
    """Yield the running containers on a network, with their endpoints."""
    for container in containers:
        endpoint = container.networks.get(network_name)
        if endpoint is not None and endpoint.id:
            yield container, endpoint


def look_up(asker: Container, containers: Sequence[Container], name: str, kind: int) -> list[dns.Record] | None:
    """Return the records of a name in lower case, or None if it is not a container's.

    A container's name has only A records. No other server is asked for its other types, since musl and others take
    an NXDOMAIN for AAAA to mean that the name has no address at all.
    """
    networks = plugged(asker)
    if kind == dns.PTR:
        return _pointers([one for one in networks if one not in PREDEFINED], containers, name) or None
    for network, own in networks.items():
        links = {alias.lower(): target.lower() for target, alias in map(parse_link, own.links or ())}
        wanted = {links.get(host, host) for host in (name, name.removesuffix(f".{network.lower()}"))}
        records = [
            dns.address_record(name, endpoint.address, _TTL)
            for container, endpoint in members(containers, network)
            if network not in PREDEFINED or endpoint.has_names
            if any(known.lower().removesuffix(".") in wanted for known in dns_names(container, endpoint))
        ]
        if records:
            return records if kind in (dns.A, dns.ANY) else []
    return None


def is_service_name(asker: Container, containers: Sequence[Container], name: str) -> bool:
    """Whether a name without dots belongs to a container of the asker's project, running or not, on any network."""
    own = asker.extension
    if own is None or "." in name:
        return False
    return any(
        name == known.lower()
        for one in containers
        if one.extension and (one.extension.namespace, one.extension.project) == (own.namespace, own.project)
        for endpoint in one.networks.values()
        for known in (one.extension.service, *dns_names(one, endpoint))
    )


def _pointers(networks: Sequence[str], containers: Sequence[Container], name: str) -> list[dns.Record]:
    address = dns.address_of_reverse(name)
    targets = [
        f"{container.name}.{network}"
        for network in networks
        for container, endpoint in members(containers, network)
        if endpoint.address == address
    ]
    return [dns.name_record(name, dns.PTR, target, _TTL) for target in targets if dns.is_valid_name(target)]

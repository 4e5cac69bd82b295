"""Docker's ``EndpointSettings``: what a client asks for, and what ``inspect`` shows."""

import re
from ipaddress import IPv4Address

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.container import Container, Endpoint
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.decoding import Body
from sextant._systems.containers.docker.networks.ipam import ip_version
from sextant._systems.containers.docker.networks.network import PREDEFINED, Network

_MAC_ADDRESS = re.compile(r"[0-9a-f]{2}([:-][0-9a-f]{2}){5}", re.IGNORECASE)


class _Addresses(Body, omit_defaults=True):
    ipv4: str = msgspec.field(default="", name="IPv4Address")
    ipv6: str = msgspec.field(default="", name="IPv6Address")
    link_local: list[str] = msgspec.field(default_factory=list, name="LinkLocalIPs")


class EndpointRequest(Body):
    """The settings of an endpoint that a client chooses."""

    ipam_config: _Addresses | None = None
    links: list[str] | None = None
    aliases: list[str] | None = None
    mac_address: str = ""
    network_id: str = ""
    driver_opts: dict[str, str] | None = None


def new_endpoint(request: EndpointRequest) -> Endpoint:
    return Endpoint(
        ipam_config=msgspec.to_builtins(request.ipam_config),
        links=request.links,
        aliases=request.aliases,
        fixed_mac_address=request.mac_address,
        driver_options=request.driver_opts,
        network_id=request.network_id,
    )


def validate(endpoint: Endpoint, name: str, network: Network | None) -> None:
    """Check an endpoint for the network ``name``, which need not exist before the container starts."""
    if endpoint.fixed_mac_address and not _MAC_ADDRESS.fullmatch(endpoint.fixed_mac_address):
        raise InvalidParameterError(f"invalid MAC address {endpoint.fixed_mac_address}")
    problems = [
        f"invalid link-local IPv4 address: {address}"
        for address in endpoint.link_local_addresses
        if ip_version(address) != 4 or not IPv4Address(address).is_link_local
    ]
    if "IPv6Address" in (endpoint.ipam_config or ()):
        problems.append("Sextant does not support IPv6Address")
    if endpoint.fixed_address and (problem := _address_problem(endpoint.fixed_address, name, network)):
        problems.append(problem)
    if endpoint.aliases and name in PREDEFINED:
        problems.append("network-scoped alias is supported only for containers in user defined networks")
    if problems:
        raise InvalidParameterError("\n".join(["invalid endpoint settings:", *problems]))


def _address_problem(address: str, name: str, network: Network | None) -> str:
    if name in PREDEFINED:
        return "user specified IP address is supported on user defined networks only"
    if ip_version(address) != 4:
        return f"invalid IPv4 address: {address}"
    if network and not network.has_fixed_pools:
        return "user specified IP address is supported only when connecting to networks with user configured subnets"
    if network and not network.pools[0].has(address):
        return f"no configured subnet or ip-range contain the IP address {address}"
    return ""


def mac_address(endpoint: Endpoint) -> str:
    """Return the client's choice, or one made from the IP address, so that its next user leaves ARP caches valid."""
    if endpoint.fixed_mac_address or not endpoint.is_plugged:
        return endpoint.fixed_mac_address.lower().replace("-", ":")
    return "02:42:" + IPv4Address(endpoint.address).packed.hex(":")


def dns_names(container: Container, endpoint: Endpoint) -> list[str]:
    names = [container.name, *(endpoint.aliases or ()), container.id[:12], container.config.get("Hostname")]
    return list(dict.fromkeys(filter(None, names)))


def describe_addresses(endpoint: Endpoint) -> JSONObject:
    is_plugged = endpoint.is_plugged
    has_left = bool(endpoint.address) and not is_plugged
    return {
        "EndpointID": endpoint.id,
        "Gateway": endpoint.gateway if is_plugged else "",
        "IPAddress": endpoint.address if is_plugged else "",
        "IPPrefixLen": endpoint.prefix_length if is_plugged else 0,
        "MacAddress": "" if has_left else mac_address(endpoint),
        "IPv6Gateway": "",
        "GlobalIPv6Address": "",
        "GlobalIPv6PrefixLen": 0,
    }


def summarize(endpoint: Endpoint) -> JSONObject:
    """Return an endpoint as the list of containers shows it."""
    left_out = dict.fromkeys(("Links", "Aliases", "DriverOpts", "DNSNames"))
    own = {"IPAMConfig": endpoint.ipam_config, "NetworkID": endpoint.network_id}
    return {**own, **describe_addresses(endpoint), **left_out}


def describe(container: Container, network_name: str, version: tuple[int, ...]) -> JSONObject:
    """Return an endpoint as ``inspect`` shows it in a version of the API."""
    endpoint = container.networks[network_name]
    shown = summarize(endpoint)
    shown |= {"Links": endpoint.links, "Aliases": endpoint.aliases, "DriverOpts": endpoint.driver_options}
    if endpoint.has_names:
        shown["DNSNames"] = dns_names(container, endpoint)
    if version < (1, 45) and network_name not in PREDEFINED:
        aliases = [*(endpoint.aliases or ()), container.id[:12], container.config.get("Hostname", "")]
        shown["Aliases"] = list(dict.fromkeys(aliases))
    return shown


def describe_member(container: Container, endpoint: Endpoint) -> JSONObject:
    """Return an active endpoint as its network shows it."""
    return {
        "Name": container.name,
        "EndpointID": endpoint.id,
        "MacAddress": mac_address(endpoint),
        "IPv4Address": f"{endpoint.address}/{endpoint.prefix_length}" if endpoint.address else "",
        "IPv6Address": "",
    }


def plugged(container: Container) -> dict[str, Endpoint]:
    """Return the endpoints that have an interface, in Docker's order: by network name, with internal networks last."""
    found = [(name, endpoint) for name, endpoint in container.networks.items() if endpoint.is_plugged]
    return dict(sorted(found, key=lambda entry: (not entry[1].gateway, entry[0])))


def pod_address(container: Container) -> str:
    """Return the address on the default route, which is the source of the container's calls to the cluster."""
    return next((endpoint.address for endpoint in plugged(container).values()), "")


def routed(container: Container) -> list[Endpoint]:
    """Return the endpoints that lead to other networks. The first has the default route."""
    return [endpoint for endpoint in plugged(container).values() if endpoint.gateway]

"""A container's host name and ``ExtraHosts``, and the fields of a pod that express them."""

import ipaddress
import re
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.pod import Omission

HOST_GATEWAY = "host-gateway"
DNS_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_DOMAIN = re.compile(rf"{DNS_LABEL}(\.{DNS_LABEL})*")
_MAX_HOSTNAME = 64


def validate(host_config: JSONMapping) -> None:
    for entry in host_config["ExtraHosts"] or ():
        name, colon, address = entry.partition(":")
        if not (name and colon):
            raise InvalidParameterError(f'bad format for add-host: "{entry}"')
        if not _is_address(address):
            raise InvalidParameterError(f'invalid IP address in add-host: "{address}"')


def describe_host(pod: JSONObject, config: JSONMapping, host_config: JSONMapping) -> list[Omission]:
    """Set the network mode and the host name in a pod's spec."""
    omissions = []
    mode = host_config["NetworkMode"]
    hostname, domain = config["Hostname"].lower(), config["Domainname"].lower()
    if hostname and domain:
        hostname += f".{domain}"
    if mode == "host":
        pod.update(hostNetwork=True, dnsPolicy="ClusterFirstWithHostNet")
    elif mode not in ("bridge", "default"):
        omissions.append(Omission("NetworkMode", mode))
    if hostname and (mode == "host" or not _DOMAIN.fullmatch(hostname) or len(hostname) > _MAX_HOSTNAME):
        omissions.append(Omission("Hostname", hostname))
    elif hostname:
        pod["hostnameOverride" if "." in hostname else "hostname"] = hostname
    elif domain:
        omissions.append(Omission("Domainname", domain))
    return omissions


def add_host_aliases(pod: JSONObject, extra_hosts: Iterable[tuple[str, str]]) -> tuple[list[str], list[Omission]]:
    """Add names with their addresses to a pod's spec. Return those that shall lead to the machine."""
    omissions = []
    names: dict[str, list[str]] = {}
    for name, address in extra_hosts:
        if _DOMAIN.fullmatch(name) and _is_address(address):
            names.setdefault(address, []).append(name)
        else:
            omissions.append(Omission("ExtraHosts", f"{name}={address}"))
    gateway_names = names.pop(HOST_GATEWAY, [])
    if names:
        pod["hostAliases"] = [{"ip": address, "hostnames": hosts} for address, hosts in names.items()]
    return gateway_names, omissions


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return text == HOST_GATEWAY
    return True

"""Translates a service's ports and host names into Services and pod fields."""

import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from sextant.api import docker_annotations
from sextant.api.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant.api.pod_ports import TOOL_PORTS
from sextant.dev import workloads
from sextant.dev.compose.service import Service
from sextant.dev.errors import DevError
from sextant.foundation.jsonio import JSONObject

HOST_GATEWAY = "host-gateway"
MAX_PORTS = 32
"""How many of a service's ports are published, and how many its Service lists."""
_PORT_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?(?:/(tcp|udp|sctp))?", re.IGNORECASE)
_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_DOMAIN = re.compile(rf"{_LABEL}(\.{_LABEL})*")
_ALIAS = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_SERVICE_NAME = re.compile(rf"(?=[a-z]){_LABEL}")
_MAX_HOSTNAME = 64
_PLACEHOLDER_PORT = {"name": "unused", "port": 9, "protocol": "UDP"}  # a Service with a cluster IP needs a port


@dataclass(frozen=True, slots=True)
class Ports:
    """A service's TCP ports in the container by their port at localhost, and all known ports with their protocol."""

    published: Mapping[int, int]
    listed: Sequence[tuple[int, str]]
    published_udp: Mapping[int, int] = field(default_factory=dict)

    @property
    def tcp(self) -> list[int]:
        return [port for port, protocol in self.listed if protocol == "TCP"]


def take_ports(service: Service) -> Ports:
    published: dict[str, dict[int, int]] = {"TCP": {}, "UDP": {}}
    listed, unpublished = [], []
    # The ports of tools come last, as the first port must answer.
    for entry in sorted(service.take("ports", ()), key=lambda entry: entry["target"] in TOOL_PORTS):
        target, protocol = entry["target"], entry["protocol"].upper()
        host = _PORT_RANGE.fullmatch(entry.get("published") or "0")
        if not (host and int(host[1]) < 65536 and 0 < target < 65536 and protocol in ("TCP", "UDP", "SCTP")):
            raise DevError(
                f"service {service.key}: {entry.get('published', '')}:{target}/{entry['protocol']} is no port"
            )
        listed.append((target, protocol))
        if protocol in published and len(published[protocol]) < MAX_PORTS:
            if (first := published[protocol].setdefault(local := int(host[1]) or target, target)) != target:
                service.warn(f"not publishing the port {target}, as {local} leads to {first}")
        else:
            unpublished.append(f"{target}/{protocol.lower()}")
        address = ipaddress.ip_address(entry.get("host_ip", "::"))
        if not (address.is_loopback or address.is_unspecified):
            service.warn(f"ignoring the address {address} of the port {target}, which is published at localhost")
    if unpublished:
        names = ", ".join(unpublished[:3]) + (f" and {len(unpublished) - 3} more" if unpublished[3:] else "")
        service.warn(f"only other services reach the port {names}: localhost gets {MAX_PORTS} each of TCP and UDP")
    for text in service.take("expose", ()):
        if (match := _PORT_RANGE.fullmatch(text)) and 0 < int(match[1]) <= int(match[2] or match[1]) < 65536:
            numbers = range(int(match[1]), int(match[2] or match[1]) + 1)[:MAX_PORTS]
            listed += [(number, (match[3] or "tcp").upper()) for number in numbers]
        else:
            service.warn(f"ignoring expose {text}, which is neither a port nor a range")
    listed.sort(key=lambda entry: entry[0] in TOOL_PORTS)
    return Ports(published["TCP"], list(dict.fromkeys(listed))[:MAX_PORTS], published["UDP"])


def take_host_settings(service: Service, *, is_single: bool) -> list[str]:
    """Set a pod's network mode, host name and hosts file. Return the names that shall lead to the machine."""
    mode = service.take("network_mode", "bridge")
    hostname, domain = service.take("hostname", "").lower(), service.take("domainname", "").lower()
    hostname += f".{domain}" if hostname and domain else ""
    if mode == "host":
        service.pod.update(hostNetwork=True, dnsPolicy="ClusterFirstWithHostNet")
    elif mode not in ("bridge", "default"):
        service.warn(f"ignoring network_mode {mode}")
    if hostname and (mode == "host" or not _DOMAIN.fullmatch(hostname) or len(hostname) > _MAX_HOSTNAME):
        service.warn(f"ignoring hostname {hostname}, which cannot be the name of its pod")
    elif hostname:
        service.pod["hostnameOverride" if "." in hostname else "hostname"] = hostname
    elif is_single and mode != "host":  # so that it can listen on its own name
        service.pod["hostname"] = service.name
    if domain and not hostname:
        service.warn("ignoring domainname, as there is no hostname")
    names: defaultdict[str, list[str]] = defaultdict(list)
    for name, _, address in (entry.lower().partition("=") for entry in service.take("extra_hosts", ())):
        if _DOMAIN.fullmatch(name) and (address == HOST_GATEWAY or _is_address(address)):
            names[address].append(name)
        else:
            service.warn(f"ignoring extra_hosts {name}={address}, which is not a DNS name with an IP address")
    gateway_names = names.pop(HOST_GATEWAY, [])
    if names:
        service.pod["hostAliases"] = [{"ip": address, "hostnames": hosts} for address, hosts in names.items()]
    return gateway_names


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def take_aliases(services: Mapping[str, Service], *, is_local: bool = False) -> dict[str, list[str]]:
    """Return the further host names of each service, by its key. They hold for the whole project."""
    owners = {service.name: key for key, service in services.items()}
    memberships = []
    for key, service in services.items():
        names = [(name, key) for name in (key, service.take("container_name"), service.unread.get("hostname")) if name]
        memberships.append(set(networks := service.take("networks", {})))
        for network, attachment in networks.items():
            names += [(alias, key) for alias in (attachment or {}).pop("aliases", ())]
            service.warn_of_unread(attachment or {}, f"networks.{network}.")
        links = [link.partition(":") for link in service.take("links", ())]
        for target, _, _ in () if is_local else links:  # the restart that a link implies is not worth a warning
            service.unread.get("depends_on", {}).get(target, {}).pop("restart", None)
        names += [(alias, target) for target, _, alias in links if alias and target in services]
        for name, target in names:
            if not _ALIAS.fullmatch(name):
                service.warn(f"ignoring the host name {name!r}, which is not valid")
            elif (owner := owners.setdefault(name.lower(), target)) != target:
                service.warn(f"ignoring the host name {name} for {target}, as it leads to {owner}")
    are_apart = any(one and other and one.isdisjoint(other) for one in memberships for other in memberships)
    if are_apart and not any(service.is_exact for service in services.values()):
        next(iter(services.values())).warnings.append("networks do not separate services: each reaches all the others")
    return {
        key: [name for name, owner in owners.items() if owner == key and name != service.name]
        for key, service in services.items()
    }


def cluster_services(service: Service, ports: Ports, aliases: Sequence[str], *, is_local: bool) -> Iterator[JSONObject]:
    """Yield the Services by which the other services reach this one, on every port.

    A built service, whose pods are often replaced, gets a stable address, as proxies such as nginx resolve a name only
    once. Any other name leads straight to the pod.
    """

    def named(name: str) -> JSONObject:
        obj = workloads.service(name, service.template["metadata"]["labels"], 0, 0)
        obj["spec"]["ports"] = [
            {"name": f"{protocol.lower()}-{port}", "port": port} | ({} if protocol == "TCP" else {"protocol": protocol})
            for port, protocol in ports.listed
        ]
        if service.source and is_local:
            obj["metadata"]["annotations"] = {docker_annotations.ALL_PORTS: "true"}
            obj["spec"]["ports"] = obj["spec"]["ports"] or [dict(_PLACEHOLDER_PORT)]
        elif not (service.source and ports.listed):
            obj["spec"]["clusterIP"] = "None"
        if (
            service.is_exact or not service.source or "service_healthy" in service.awaited
        ):  # a name does not wait for health
            obj["spec"]["publishNotReadyAddresses"] = True
        return obj

    own = named(service.name)
    if aliases and is_local:
        workloads.section(own, "metadata", "annotations")[docker_annotations.DNS_ALIASES] = ",".join(aliases)
    yield own
    for alias in () if is_local else aliases:
        if _SERVICE_NAME.fullmatch(alias):
            yield named(alias)
        else:
            service.warn(f"only the local cluster resolves the host name {alias}: use {service.name}")


def load_balancers(service: Service, ports: Ports) -> Iterator[JSONObject]:
    for local, target in ports.published.items():
        yield _load_balancer(service, f"{service.name}-port-{local}", local, target)
    for local, target in ports.published_udp.items():
        obj = _load_balancer(service, f"{service.name}-udp-{local}", local, target)
        obj["metadata"]["annotations"][docker_annotations.LOCAL_UDP] = "true"
        obj["spec"]["ports"][0]["protocol"] = "UDP"
        yield obj


def _load_balancer(service: Service, name: str, local: int, target: int) -> JSONObject:
    obj = workloads.service(name, service.template["metadata"]["labels"], local, target)
    obj["metadata"]["annotations"] = {workloads.PUBLISHES_ANNOTATION: service.name, PUBLISHED_PORTS_ANNOTATION: ""}
    obj["spec"] |= {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
    if service.is_exact:  # a port does not wait for health
        obj["spec"]["publishNotReadyAddresses"] = True
    return obj

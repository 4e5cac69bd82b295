"""Translates a service's ports and host names into Services and pod fields."""

import re
from collections.abc import Iterator, Mapping, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant._systems.containers.docker.model import hosts
from sextant._systems.containers.docker.model import ports as port_rules
from sextant._tools.project.containers.model import ENDPOINTS
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.workloads.service import Part, Service

HOST_GATEWAY = hosts.HOST_GATEWAY
MAX_PORTS = port_rules.MAX_PORTS
Ports = port_rules.Ports
_ALIAS = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_SERVICE_NAME = re.compile(rf"(?=[a-z]){hosts.DNS_LABEL}")
_NAMING_KEYS = ("container_name", "hostname", "links", "networks")
"""The keys that give a service further host names."""
_PLACEHOLDER_PORT = {"name": "unused", "port": 9, "protocol": "UDP"}  # a Service with a cluster IP needs a port


def take_ports(service: Service) -> Ports:
    bindings = [_binding(service, Part(port)) for port in service.take_field("HostConfig.PortBindings", ())]
    ports, problems = port_rules.service_ports(bindings, service.take_field("Config.ExposedPorts", ()))
    for text in problems:
        service.refuse(text, "ports")
    return ports


def _binding(service: Service, port: Part) -> port_rules.Binding:
    """Read an entry of ``PortBindings``. Of a range of host ports, the first is used."""
    target = port.take_field("Port", 0)
    protocol = port.take_field("Protocol", "")
    published = port.take_field("HostPort", "")
    address = port.take_field("HostIp", "")
    host = port_rules.PORT_RANGE.fullmatch(published or "0")
    is_valid_target = 0 < target < 65536 and protocol.lower() in port_rules.PROTOCOLS
    if not (host and int(host[1]) < 65536 and is_valid_target):
        raise DevError(f"service {service.key}: {published}:{target}/{protocol} is no port")
    service.settle_unread(port.unread, "ports.", port.model.table)
    return port_rules.Binding(target, protocol.lower(), address, port_rules.parse_range(host[1]))


def take_host_settings(service: Service, *, is_single: bool) -> list[str]:
    """Set a pod's network mode, host name and hosts file. Return the names that shall lead to the machine."""
    config = {field: service.take_field(f"Config.{field}", "") for field in ("Hostname", "Domainname")}
    host_config = {"NetworkMode": service.take_field("HostConfig.NetworkMode", "bridge")}
    service.refuse_omissions(hosts.describe_host(service.pod, config, host_config))
    if is_single and not config["Hostname"] and host_config["NetworkMode"] != "host":
        service.pod["hostname"] = service.name  # so that it can listen on its own name
    entries = (entry.lower().partition(":") for entry in service.take_field("HostConfig.ExtraHosts", ()))
    gateway_names, omissions = hosts.add_host_aliases(service.pod, [(name, address) for name, _, address in entries])
    service.refuse_omissions(omissions)
    return gateway_names


def take_aliases(services: Mapping[str, Service], *, is_local: bool = False) -> dict[str, list[str]]:
    """Return the further host names of each service, by its key. They hold for the whole project."""
    owners = {service.name: key for key, service in services.items()}
    for service in services.values():
        for name, target in _take_names(service, services, is_local=is_local):
            if not _ALIAS.fullmatch(name):
                service.refuse(f"the host name {name!r}, which is not valid", "networks")
            elif (owner := owners.setdefault(name.lower(), target)) != target:
                service.refuse(f"the host name {name} for {target}, as it leads to {owner}", "networks")
    for service in () if is_local else _kept_apart(services):
        service.refuse("networks that keep it apart from another service, as only the local cluster does", "networks")
    return {
        key: [name for name, owner in owners.items() if owner == key and name != service.name]
        for key, service in services.items()
    }


def _take_names(service: Service, services: Mapping[str, Service], *, is_local: bool) -> list[tuple[str, str]]:
    """Return the host names that a service defines, each with the key of the service to which it leads."""
    own = [service.key, service.take("container_name"), service.model.get("Config.Hostname")]
    names = [(name, service.key) for name in own if name]
    for network, fields in service.take_field(ENDPOINTS, {}).items():
        endpoint = Part(fields)
        names += [(alias, service.key) for alias in endpoint.take_field("Aliases", ())]
        service.settle_unread(endpoint.unread, f"networks.{network}.", fields.table)
    for link in service.take_field("HostConfig.Links", ()):
        target, _, alias = link.partition(":")
        if not is_local:  # the restart that a link implies is not worth a warning
            service.unread.get("depends_on", {}).get(target, {}).pop("restart", None)
        if alias and target in services:
            names.append((alias, target))
    return names


def _kept_apart(services: Mapping[str, Service]) -> list[Service]:
    """Return the services that share no network with another one that is on networks."""
    networks = {key: set(own) for key, service in services.items() if (own := service.model.get(ENDPOINTS))}
    return [services[key] for key, own in networks.items() if any(map(own.isdisjoint, networks.values()))]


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
        if not service.source or "service_healthy" in service.awaited:  # a name does not wait for health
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
            service.warn(f"only the local cluster resolves the host name {alias}: use {service.name}", *_NAMING_KEYS)


def _ports_without_number(service: Service) -> set[int]:
    """Return the container's ports that are published at any port of the machine."""
    bindings = service.model.get("HostConfig.PortBindings", ())
    numbered = {str(port.get("HostPort")) for port in bindings}
    unnumbered = (port.get("Port") for port in bindings if port.get("HostPort", "0") == "0")
    return {port for port in unnumbered if str(port) not in numbered}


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
    if local in _ports_without_number(service):
        obj["metadata"]["annotations"][workloads.ANY_PORT_ANNOTATION] = "true"
    return obj

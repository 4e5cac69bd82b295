"""Translates a service's ports and host names into Services and pod fields."""

import re
from collections.abc import Iterator, Mapping, Sequence

from sextant._docker.model import hosts
from sextant._docker.model import ports as port_rules
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant._project.workloads.service import Service
from sextant.api import docker_annotations
from sextant.api.loadbalancers import PUBLISHED_PORTS_ANNOTATION
from sextant.foundation.jsonio import JSONObject

HOST_GATEWAY = hosts.HOST_GATEWAY
MAX_PORTS = port_rules.MAX_PORTS
Ports = port_rules.Ports
_ALIAS = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
_SERVICE_NAME = re.compile(rf"(?=[a-z]){hosts.DNS_LABEL}")
_PLACEHOLDER_PORT = {"name": "unused", "port": 9, "protocol": "UDP"}  # a Service with a cluster IP needs a port


def take_ports(service: Service) -> Ports:
    bindings = [_binding(service, entry) for entry in service.take("ports", ())]
    ports, warnings = port_rules.service_ports(bindings, service.take("expose", ()))
    for text in warnings:
        service.warn(text)
    return ports


def _binding(service: Service, entry: JSONObject) -> port_rules.Binding:
    """Read an entry of ``ports``. Of a range of host ports, the first is used."""
    target, protocol = entry["target"], entry["protocol"].lower()
    host = port_rules.PORT_RANGE.fullmatch(entry.get("published") or "0")
    if not (host and int(host[1]) < 65536 and 0 < target < 65536 and protocol in port_rules.PROTOCOLS):
        raise DevError(f"service {service.key}: {entry.get('published', '')}:{target}/{entry['protocol']} is no port")
    return port_rules.Binding(target, protocol, entry.get("host_ip", ""), port_rules.parse_range(host[1]))


def take_host_settings(service: Service, *, is_single: bool) -> list[str]:
    """Set a pod's network mode, host name and hosts file. Return the names that shall lead to the machine."""
    config = {"Hostname": service.take("hostname", ""), "Domainname": service.take("domainname", "")}
    host_config = {"NetworkMode": service.take("network_mode", "bridge")}
    service.warn_of_omissions(hosts.describe_host(service.pod, config, host_config))
    if is_single and not config["Hostname"] and host_config["NetworkMode"] != "host":
        service.pod["hostname"] = service.name  # so that it can listen on its own name
    entries = (entry.lower().partition("=") for entry in service.take("extra_hosts", ()))
    gateway_names, omissions = hosts.add_host_aliases(service.pod, [(name, address) for name, _, address in entries])
    service.warn_of_omissions(omissions)
    return gateway_names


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

"""Table printers for services, endpoints, ingresses, network policies and addresses."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.kinds.printers.cells import (
    NONE,
    UNSET,
    Printer,
    age,
    columns,
    labels,
    name_of,
    part,
    selector,
    shortened,
)
from sextant._shared.wire.urls import join_host_port

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject


def _service(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    addresses = spec.get("clusterIPs") or [spec.get("clusterIP")]
    return [
        name_of(obj),
        spec.get("type") or "",
        addresses[0] or NONE,
        _external_addresses(obj),
        ",".join(_service_port(port) for port in spec.get("ports") or []) or NONE,
        age(obj, now),
        labels(spec.get("selector")),
    ]


def _external_addresses(obj: JSONObject) -> str:
    spec = obj.get("spec") or {}
    own = list(spec.get("externalIPs") or [])
    match spec.get("type"):
        case "ExternalName":
            return spec.get("externalName") or ""
        case "LoadBalancer":
            return ",".join([*_load_balancer(obj), *own]) or "<pending>"
        case "ClusterIP" | "NodePort":
            return ",".join(own) or NONE
    return "<unknown>"


def _load_balancer(obj: JSONObject) -> list[str]:
    found = [row.get("ip") or row.get("hostname") or "" for row in part(obj, "status", "loadBalancer", "ingress") or []]
    return sorted({address for address in found if address})


def _service_port(port: JSONObject) -> str:
    node = f":{port['nodePort']}" if port.get("nodePort") else ""
    return f"{port.get('port')}{node}/{port.get('protocol', 'TCP')}"


def _ingress(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    annotations = part(obj, "metadata", "annotations")
    hosts = [rule["host"] for rule in spec.get("rules") or [] if rule.get("host")]
    return [
        name_of(obj),
        spec.get("ingressClassName") or annotations.get("kubernetes.io/ingress.class") or NONE,
        shortened(hosts) or "*",
        ",".join(_load_balancer(obj)),
        "80, 443" if spec.get("tls") else "80",
        age(obj, now),
    ]


def _ingress_class(obj: JSONObject, now: float) -> list[Any]:
    spec = obj.get("spec") or {}
    parameters = spec.get("parameters")
    shown = NONE
    if parameters:
        group = parameters.get("apiGroup")
        shown = f"{parameters.get('kind')}{'.' + group if group else ''}/{parameters.get('name')}"
    return [name_of(obj), spec.get("controller") or "", shown, age(obj, now)]


def _endpoints(obj: JSONObject, now: float) -> list[Any]:
    found: list[str] = []
    for subset in obj.get("subsets") or []:
        addresses = [row.get("ip", "") for row in subset.get("addresses") or []]
        ports = subset.get("ports") or []
        if not ports:
            found += addresses
        found += [join_host_port(ip, port.get("port")) for port in ports for ip in addresses]
    return [name_of(obj), shortened(found) or NONE, age(obj, now)]


def _endpoint_slice(obj: JSONObject, now: float) -> list[Any]:
    ports = [str(port["port"]) if port.get("port") is not None else "*" for port in obj.get("ports") or []]
    addresses = [ip for row in obj.get("endpoints") or [] for ip in row.get("addresses") or []]
    return [
        name_of(obj),
        obj.get("addressType") or "",
        shortened(ports) or UNSET,
        shortened(addresses) or UNSET,
        age(obj, now),
    ]


def _network_policy(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), selector(part(obj, "spec", "podSelector")), age(obj, now)]


def _service_cidr(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), ",".join(part(obj, "spec").get("cidrs") or []), age(obj, now)]


def _ip_address(obj: JSONObject, now: float) -> list[Any]:
    parent = part(obj, "spec", "parentRef")
    steps = (parent.get("resource"), parent.get("namespace"), parent.get("name"))
    where = "/".join(step for step in steps if step)
    group = parent.get("group")
    return [name_of(obj), f"{group}/{where}" if group else where or NONE, age(obj, now)]


PRINTERS = {
    ("", "Service"): Printer(columns("Name,Type,Cluster-IP,External-IP,Port(s),Age", "Selector"), _service),
    ("", "Endpoints"): Printer(columns("Name,Endpoints,Age"), _endpoints),
    ("discovery.k8s.io", "EndpointSlice"): Printer(columns("Name,AddressType,Ports,Endpoints,Age"), _endpoint_slice),
    ("networking.k8s.io", "Ingress"): Printer(columns("Name,Class,Hosts,Address,Ports,Age"), _ingress),
    ("networking.k8s.io", "IngressClass"): Printer(columns("Name,Controller,Parameters,Age"), _ingress_class),
    ("networking.k8s.io", "NetworkPolicy"): Printer(columns("Name,Pod-Selector,Age"), _network_policy),
    ("networking.k8s.io", "ServiceCIDR"): Printer(columns("Name,CIDRs,Age"), _service_cidr),
    ("networking.k8s.io", "IPAddress"): Printer(columns("Name,ParentRef,Age"), _ip_address),
}

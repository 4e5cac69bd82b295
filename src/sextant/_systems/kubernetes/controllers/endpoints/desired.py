"""Pure functions that compute a Service's desired endpoints from its pods."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from ipaddress import ip_address

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.docker_annotations import RESTART, STOPPED, annotation
from sextant._systems.kubernetes.controllers import pods

type Objects = list[JSONObject]

ZONE_LABEL = "topology.kubernetes.io/zone"


@dataclass(slots=True)
class EndpointGroup:
    """Endpoints with the same ports. A Service has several groups if its pods map named ports differently."""

    ports: Objects
    endpoints: dict[str, JSONObject] = field(default_factory=dict)


def is_headless(service: JSONObject) -> bool:
    return bool(service["spec"].get("clusterIP") == "None")


def has_pods(service: JSONObject) -> bool:
    """Whether the Service's endpoints come from pods: it has a selector and is not of type ExternalName."""
    spec = service["spec"]
    return bool(spec.get("selector")) and spec.get("type") != "ExternalName"


def address_types(service: JSONObject) -> list[str]:
    families = service["spec"].get("ipFamilies") or ["IPv4"]
    return list(families)


def publishes_unready(service: JSONObject) -> bool:
    return bool(service["spec"].get("publishNotReadyAddresses"))


def has_exited(pod: JSONObject) -> bool:
    """Whether the pod only keeps the place of a stopped Compose container, so that no connection should go to it."""
    if not annotation(pod, RESTART) and not annotation(pod, STOPPED):
        return False
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    return bool(statuses) and all("terminated" in status.get("state", ()) for status in statuses)


def group_by_ports(
    service: JSONObject, found: Iterable[JSONObject], family: str, zone_of: Callable[[str], str]
) -> dict[bytes, EndpointGroup]:
    """Build a Service's endpoints for one IP family from its pods (``found``), grouped by their set of ports.

    ``zone_of`` looks up the zone of a node.
    """
    groups: dict[bytes, EndpointGroup] = {}
    for pod in sorted(found, key=lambda pod: pod["metadata"]["name"]):
        address = pod_address(pod, family)
        if not address or pods.is_finished(pod):
            continue
        ports = service_ports(service, pod)
        group = groups.setdefault(ports_key(ports), EndpointGroup(ports))
        group.endpoints[pod["metadata"]["uid"]] = endpoint(service, pod, address, zone_of)
    return groups


def ports_key(ports: Objects | None) -> bytes:
    """Return a key that identifies a set of endpoint ports, regardless of their order."""
    ordered = sorted(
        ports or (), key=lambda port: (port.get("name", ""), port.get("port") or 0, port.get("protocol", ""))
    )
    return orjson.dumps([{"name": "", **port} for port in ordered], option=orjson.OPT_SORT_KEYS)


def pod_address(pod: JSONObject, family: str) -> str:
    """Return the pod's IP address in the given IP family, or "" if it has none."""
    status = pod.get("status") or {}
    addresses = [entry["ip"] for entry in status.get("podIPs") or () if entry.get("ip")]
    if not addresses and status.get("podIP"):
        addresses = [status["podIP"]]
    version = 6 if family == "IPv6" else 4
    return next((address for address in addresses if ip_address(address).version == version), "")


def endpoint(service: JSONObject, pod: JSONObject, address: str, zone_of: Callable[[str], str]) -> JSONObject:
    metadata = pod["metadata"]
    is_serving, is_terminating = pods.is_ready(pod), pods.is_terminating(pod)
    is_published = publishes_unready(service) and (is_headless(service) or not has_exited(pod))
    is_ready = is_published or (is_serving and not is_terminating)
    node = pod["spec"].get("nodeName", "")
    optional: JSONObject = {"nodeName": node, "zone": zone_of(node) if node else "", "hostname": hostname(service, pod)}
    if is_ready:
        optional["hints"] = topology_hints(service, node, optional["zone"])
    return {
        "addresses": [address],
        "conditions": {"ready": is_ready, "serving": is_serving, "terminating": is_terminating},
        "targetRef": {
            "kind": "Pod",
            "namespace": metadata["namespace"],
            "name": metadata["name"],
            "uid": metadata["uid"],
        },
        **{key: value for key, value in optional.items() if value},
    }


def topology_hints(service: JSONObject, node: str, zone: str) -> JSONObject:
    """Return the hints that the Service's ``trafficDistribution`` asks for, for a ready endpoint on this node."""
    distribution, hints = service["spec"].get("trafficDistribution"), {}
    if zone and distribution in {"PreferClose", "PreferSameZone", "PreferSameNode"}:
        hints["forZones"] = [{"name": zone}]
    if node and distribution == "PreferSameNode":
        hints["forNodes"] = [{"name": node}]
    return hints


def hostname(service: JSONObject, pod: JSONObject) -> str:
    """Return the pod's endpoint hostname, which is set only if its subdomain is the Service's name."""
    spec = pod["spec"]
    if spec.get("hostname") and spec.get("subdomain") == service["metadata"]["name"]:
        return str(spec["hostname"])
    return ""


def service_ports(service: JSONObject, pod: JSONObject) -> Objects:
    """Resolve the Service's target ports for one pod, omitting named ports that the pod lacks."""
    ports: Objects = []
    for port in service["spec"].get("ports") or ():
        number = target_port(port, pod)
        if number is None:
            continue
        entry = {"name": port.get("name", ""), "port": number, "protocol": port.get("protocol", "TCP")}
        if port.get("appProtocol"):
            entry["appProtocol"] = port["appProtocol"]
        ports.append(entry)
    return ports


def target_port(port: JSONObject, pod: JSONObject) -> int | None:
    target = port.get("targetPort") or port["port"]
    if isinstance(target, int):
        return target
    spec = pod["spec"]
    sidecars = [
        init_container
        for init_container in spec.get("initContainers") or ()
        if init_container.get("restartPolicy") == "Always"
    ]
    for container in [*spec.get("containers", ()), *sidecars]:
        for offered in container.get("ports") or ():
            if offered.get("name") == target and offered.get("protocol", "TCP") == port.get("protocol", "TCP"):
                return int(offered["containerPort"])
    return None

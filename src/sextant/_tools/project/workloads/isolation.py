"""Compose's networks as NetworkPolicies, and the isolation that a workload cannot have.

A service admits the pods of its namespace, except those of the services that share no network with it. Naming the
strangers, and not the members, also admits pods that ``dev`` has started and the programs beside the services.
The same goes for a namespace that has joined one of its networks. There, a stranger's namesake gets in by its label.

Under ``dev``, projects share a namespace. So there a service admits only its own project's pods, and beyond those the
gateways, the nodes, and anybody at its published ports.
"""

import copy
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_network

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.project_names import ONE_OFF_LABEL, PROJECT_LABEL, resource_name
from sextant._tools.project.containers import protections
from sextant._tools.project.containers.model import Fields, translate_service
from sextant._tools.project.containers.protections import network_labels, shared_keys
from sextant._tools.project.manifests.workloads import PUBLISHES_ANNOTATION

_NAME_LABEL = "app.kubernetes.io/name"
_GATEWAYS: tuple[JSONObject, ...] = (
    {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "istio-system"}}},
    {
        "namespaceSelector": {},
        "podSelector": {"matchExpressions": [{"key": "gateway.networking.k8s.io/gateway-name", "operator": "Exists"}]},
    },
)
"""The peers that serve Ingresses, and those that serve the Gateway API's routes."""


def policy_name(workload: str) -> str:
    return f"{workload}-networks"


def network_policies(document: JSONMapping, services: Iterable[str]) -> Iterator[JSONObject]:
    """Yield the services' policies, as for a project that has its namespace to itself."""
    networks = {resource_name(key): set(document["services"][key].get("networks", ())) for key in services}
    networks = {name: own for name, own in networks.items() if own}  # the others have a network_mode
    shared = shared_keys(document, "networks")
    for name, own in networks.items():
        strangers = sorted(other for other, theirs in networks.items() if own.isdisjoint(theirs))
        exclusions = [{"key": key, "operator": "NotIn", "values": strangers} for key in (_NAME_LABEL, ONE_OFF_LABEL)]
        peer: JSONObject = {"podSelector": {"matchExpressions": exclusions} if strangers else {}}
        if not own.isdisjoint(shared):
            peer["namespaceSelector"] = {}
        on_networks = ({"matchLabels": network_labels(document, [key])} for key in sorted(own))
        guests = [
            {"namespaceSelector": joined, "podSelector": pods}
            for joined in on_networks
            for pods in (peer["podSelector"], joined)
        ]
        spec = {"podSelector": {"matchLabels": {_NAME_LABEL: name}}, "ingress": [{"from": [peer, *guests]}]}
        metadata = {"name": policy_name(name)}
        yield {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}


def close_to_other_projects(
    policies: Iterable[JSONObject], objects: Sequence[JSONObject], project: str, nodes: Sequence[JSONObject]
) -> None:
    """Narrow what ``network_policies`` has made from the namespace to the ``project``, which has the ``objects``.

    A service on a named or external network stays open. The systems that run on the ``nodes`` still get through.
    """
    machines = [{"ipBlock": {"cidr": block}} for node in nodes for block in _addresses_of(node)]
    for policy in policies:
        selected, (rule,) = policy["spec"]["podSelector"]["matchLabels"], policy["spec"]["ingress"]
        selected[PROJECT_LABEL] = project
        (peer, *guests), ports = rule["from"], _published_ports(objects, selected[_NAME_LABEL])
        is_open = "namespaceSelector" in peer
        no_strangers = peer["podSelector"]
        members = peer if is_open else {"podSelector": no_strangers | {"matchLabels": {PROJECT_LABEL: project}}}
        rule["from"] = [members, *guests, *copy.deepcopy(_GATEWAYS), *machines]
        if ports:
            callers = {"from": [{"namespaceSelector": {}, "podSelector": no_strangers}]} if no_strangers else {}
            policy["spec"]["ingress"].append({"ports": ports} | callers)


def _published_ports(objects: Sequence[JSONObject], workload: str) -> list[JSONObject]:
    balancers = (obj for obj in objects if annotation(obj, PUBLISHES_ANNOTATION) == workload)
    ports = {(port["targetPort"], port.get("protocol", "TCP")) for obj in balancers for port in obj["spec"]["ports"]}
    return [{"port": number, "protocol": protocol} for number, protocol in sorted(ports)]


def _addresses_of(node: JSONObject) -> list[str]:
    """Return the blocks from which a node's own processes call: its addresses, and the first two of its pods' range."""
    listed = (node.get("status") or {}).get("addresses") or ()
    blocks = [str(ip_network(one["address"])) for one in listed if one["type"] == "InternalIP"]
    if pod_range := (node.get("spec") or {}).get("podCIDR"):
        network = ip_network(pod_range)
        blocks.append(f"{network.network_address}/{network.max_prefixlen - 1}")
    return blocks


def _is_internal(document: JSONMapping, key: str) -> bool:
    networks = document["services"][key].get("networks", ())
    return bool(networks) and all(document["networks"][network].get("internal") for network in networks)


def refusal_of_workload(document: JSONMapping, key: str, model: Fields) -> str:
    """Return why a service must not run as a workload, or "" if it may."""
    if lacking := list(protections.impossible_protections(document["services"][key], document)):
        return protections.describe_unprotected(key, lacking)
    if _has_guarded_network(model, document):
        lacking.append(f"network_mode {model.get('HostConfig.NetworkMode')}")
    if _is_internal(document, key):
        lacking.append("networks that are all internal")
    for text in model.get("HostConfig.SecurityOpt", ()):
        kind, profile = protections.split_security_option(text)
        is_enforced = kind == "seccomp" or (kind == "apparmor" and protections.has_apparmor())
        if is_enforced and profile not in ("unconfined", "docker-default", "builtin"):
            lacking.append(f"security_opt {text}")
    remedy = "a Deployment cannot have that, but the containers of 'sextant dev --docker' can"
    return f"{protections.describe_unprotected(key, lacking)}: {remedy}" if lacking else ""


def _has_guarded_network(model: Fields, document: JSONMapping) -> bool:
    """Whether a service has no network, or that of a container which may be its VPN or firewall."""
    kind, _, name = model.get("HostConfig.NetworkMode", "").partition(":")
    if kind != "service" or name not in document["services"]:
        return kind in ("none", "disabled", "container")
    other = translate_service(document["services"][name])
    may_filter = bool(other.get("HostConfig.CapAdd") or other.get("HostConfig.Privileged"))
    return may_filter or _is_internal(document, name) or _has_guarded_network(other, document)

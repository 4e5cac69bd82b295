"""Compose's networks as NetworkPolicies, and the isolation that a workload cannot have.

A service admits the pods of its namespace, except those of the services that share no network with it. Naming the
strangers, and not the members, also admits pods that ``dev`` has started and the programs beside the services.
The same goes for a namespace that has joined one of its networks. There, a stranger's namesake gets in by its label.
"""

from collections.abc import Iterable, Iterator

from sextant._project.containers import protections
from sextant._project.containers.model import Fields, translate_service
from sextant._project.containers.protections import network_labels, shared_keys
from sextant.api._project_names import ONE_OFF_LABEL, resource_name
from sextant.api.docker_annotations import BEST_EFFORT
from sextant.foundation.jsonio import JSONMapping, JSONObject

_NAME_LABEL = "app.kubernetes.io/name"


def network_policies(document: JSONMapping, services: Iterable[str], *, is_exact: bool = True) -> Iterator[JSONObject]:
    """Yield the services' policies. Without ``is_exact`` they keep out only strangers, and admit all other pods."""
    networks = {resource_name(key): set(document["services"][key].get("networks", ())) for key in services}
    networks = {name: own for name, own in networks.items() if own}  # the others have a network_mode
    shared = shared_keys(document, "networks")
    for name, own in networks.items():
        strangers = sorted(other for other, theirs in networks.items() if own.isdisjoint(theirs))
        if not (is_exact or strangers):
            continue
        exclusions = [{"key": key, "operator": "NotIn", "values": strangers} for key in (_NAME_LABEL, ONE_OFF_LABEL)]
        peer: JSONObject = {"podSelector": {"matchExpressions": exclusions} if strangers else {}}
        admits_other_namespaces = not is_exact or not own.isdisjoint(shared)
        if admits_other_namespaces:
            peer["namespaceSelector"] = {}
        on_networks = ({"matchLabels": network_labels(document, [key])} for key in sorted(own))
        guests = [
            {"namespaceSelector": joined, "podSelector": pods}
            for joined in on_networks
            for pods in (peer["podSelector"], joined)
        ]
        spec = {"podSelector": {"matchLabels": {_NAME_LABEL: name}}, "ingress": [{"from": [peer, *guests]}]}
        metadata = {"name": f"{name}-networks", "annotations": {BEST_EFFORT: "true"}}
        yield {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}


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
    remedy = "a Deployment cannot have that, but the containers of 'sextant compose up' can, after a 'down'"
    return f"{protections.describe_unprotected(key, lacking)}: {remedy}" if lacking else ""


def _has_guarded_network(model: Fields, document: JSONMapping) -> bool:
    """Whether a service has no network, or that of a container which may be its VPN or firewall."""
    kind, _, name = model.get("HostConfig.NetworkMode", "").partition(":")
    if kind != "service" or name not in document["services"]:
        return kind in ("none", "disabled", "container")
    other = translate_service(document["services"][name])
    may_filter = bool(other.get("HostConfig.CapAdd") or other.get("HostConfig.Privileged"))
    return may_filter or _is_internal(document, name) or _has_guarded_network(other, document)

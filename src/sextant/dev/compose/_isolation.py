"""Compose's networks as NetworkPolicies. No I/O.

A service admits the pods of its namespace, except those of the services that share no network with it. Naming the
strangers, and not the members, also admits pods that ``dev`` has started and the programs beside the services.
The same goes for a namespace that has joined one of its networks. There, a stranger's namesake gets in by its label.
"""

from collections.abc import Iterable, Iterator, Mapping

from sextant.api._projects import ONE_OFF_LABEL
from sextant.api.docker_annotations import BEST_EFFORT, NETWORK_LABEL, SHARED_NETWORK
from sextant.dev.compose.service import Service
from sextant.dev.compose.volumes import object_name
from sextant.foundation.jsonio import JSONMapping, JSONObject

_NAME_LABEL = "app.kubernetes.io/name"


def shared_keys(document: JSONMapping, section: str) -> set[str]:
    """Return the ``networks`` or ``volumes`` that other projects may use too: external ones, and those with a name."""
    return {
        key
        for key, definition in document.get(section, {}).items()
        if definition.get("external") or definition.get("name") not in (None, f"{document['name']}_{key}")
    }


def network_labels(document: JSONMapping, keys: Iterable[str], value: str = SHARED_NETWORK) -> dict[str, str]:
    """Return the labels of the networks ``keys``. Another project can join any of them as an external one."""
    names = (document["networks"][key]["name"] for key in keys)
    return {NETWORK_LABEL + object_name(name): value for name in names}


def network_policies(document: JSONMapping, services: Mapping[str, Service]) -> Iterator[JSONObject]:
    networks = {service.name: set(document["services"][key].get("networks", ())) for key, service in services.items()}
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
        metadata = {"name": f"{name}-networks", "annotations": {BEST_EFFORT: "true"}}
        yield {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}

"""Labels a project's namespace with its Compose networks, by which cluster DNS and NetworkPolicies admit it."""

import logging
from collections.abc import Collection, Mapping
from http import HTTPStatus

import msgspec

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.resources import NAMESPACES, SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.claim_names import object_name
from sextant._shared.kube.kinds.docker_annotations import NETWORK_LABEL, SHARED_NETWORK
from sextant._systems.containers.docker.objects import Records
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.errors import missing_network
from sextant._tools.project.records import list_records

logger = logging.getLogger("sextant.dev")

_NETWORK_MODES = ("host", "none")
"""The networks of the engine that a workload cannot join by name."""


class _EngineNetwork(msgspec.Struct):
    name: str


async def require_networks(client: RestClient, names: Collection[str]) -> None:
    """Raise unless each of the external networks exists: a project's service is on it, or Docker's engine has it."""
    for name in sorted(set(names)):
        on_network = Selection(labels=NETWORK_LABEL + object_name(name), metadata_only=True)
        if (await client.list(SERVICES, selection=on_network))["items"]:
            continue
        networks = await Records(client, "network", _EngineNetwork).load()
        if name in _NETWORK_MODES or all(network.name != name for network in networks):
            raise missing_network(name)


async def join_networks(client: RestClient, owner: Owner, labels: Mapping[str, str]) -> None:
    """Label the project's namespace. A network that one of its projects shares stays shared."""
    if not labels:
        return
    namespace = owner.namespace
    try:
        await owner.ensure_namespace(client, namespace)
        present = await _networks_of(client, namespace)
        if new := {key: value for key, value in labels.items() if present.get(key) not in (value, SHARED_NETWORK)}:
            await client.patch(NAMESPACES, namespace, {"metadata": {"labels": new}})
    except StatusError as error:
        if error.reason != "Forbidden":
            raise
        logger.warning("the networks in %s do not reach other namespaces: %s", namespace, error)


async def leave_other_networks(client: RestClient, project: str, namespace: str, labels: Mapping[str, str]) -> None:
    """Take a namespace off the networks that neither ``labels`` nor one of its Services names.

    One with further projects stays on them, as those may have joined and not yet have their Services.
    """
    unused: set[tuple[str, str]] = set()
    with suppress_status(HTTPStatus.FORBIDDEN):  # then it has joined none
        unused = (await _networks_of(client, namespace)).items() - labels.items()
    if not unused or any(one.namespace == namespace and one.name != project for one in await list_records(client)):
        return
    for service in (await client.list(SERVICES, namespace))["items"] or ():
        unused.difference_update(meta.labels(service).items())
    if changes := {key: labels.get(key) for key, _ in unused}:
        await client.patch(NAMESPACES, namespace, {"metadata": {"labels": changes}})


async def _networks_of(client: RestClient, namespace: str) -> dict[str, str]:
    labels = meta.labels(await client.get(NAMESPACES, namespace))
    return {key: value for key, value in labels.items() if key.startswith(NETWORK_LABEL)}

"""The headless Service, the NetworkPolicy and a copy of the definition of each service that has containers.

Containers need none. They let pods find and reach the containers, and tell ``why`` and the console of the service.
"""

import asyncio
import re
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import CONFIGMAPS, NETWORKPOLICIES, SERVICES, ResourceType
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds import projects
from sextant._shared.kube.kinds.containers import DROPPED_ANNOTATION
from sextant._shared.kube.kinds.docker_annotations import DNS_ALIASES, OWN_NETWORK
from sextant._shared.kube.kinds.projects import FIELD_MANAGER, PROJECT_LABEL, resource_name
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.labels import WORKLOAD
from sextant._tools.project.containers.protections import network_labels, shared_keys
from sextant._tools.project.deploying.networks import join_networks, leave_other_networks
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.workloads.isolation import network_policies

if TYPE_CHECKING:
    from sextant._tools.compose.configs.plans import ServicePlan

_MAX_PORTS = 64
_MAX_SETTINGS = 500
_MAX_SETTING_LENGTH = 400
_NOT_COPIED = ("environment", "build", "x-")
"""Variables get a key each. The others may have secrets that no pod shows."""


def announce(project: Project, plans: Sequence[ServicePlan], image_ids: Mapping[str, str]) -> None:
    in_session(_announce)(project, plans, image_ids)


async def _announce(session: Session, plans: Sequence[ServicePlan], image_ids: Mapping[str, str]) -> None:
    assert session.definition is not None
    client = session.client
    document = session.definition.model.document
    project, namespace = session.place
    services = (await client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}")))[
        "items"
    ] or ()
    names = {resource_name(plan.key) for plan in plans}
    for live in services:  # workloads may have left an address, or a port of the machine
        served = (live["spec"].get("selector") or {}).get(WORKLOAD)
        if served in names and live["spec"].get("clusterIP") != "None":
            await _delete(session, SERVICES, live)
    networks = labels_of_networks(document, session.definition.services)
    await join_networks(client, Owner(project, namespace), networks)
    policies = network_policies(document, session.definition.services)

    async def apply(resource: ResourceType, obj: JSONObject) -> JSONObject:
        obj["metadata"] |= {"namespace": namespace, "labels": {**meta.labels(obj), PROJECT_LABEL: project}}
        return await client.apply(resource, obj, field_manager=FIELD_MANAGER, force=True)

    for policy in policies:
        await apply(NETWORKPOLICIES, policy)
    for plan in plans:
        service = await apply(SERVICES, _headless_service(plan))
        await apply(CONFIGMAPS, _definition(plan, image_ids[plan.key], service))
    await leave_other_networks(client, project, namespace, networks)


def withdraw(project: Project) -> None:
    """Delete the objects of the services that have no containers."""
    kept = {resource_name(one.service) for one in project.containers(all=True, one_offs=True)}
    in_session(_withdraw_others)(project, kept)


async def _withdraw_others(session: Session, kept: set[str]) -> None:
    project, namespace = session.place
    selection = Selection(labels=f"{PROJECT_LABEL}={project}")
    services = (await session.client.list(SERVICES, namespace, selection=selection))["items"] or ()
    unused = [one for one in services if DROPPED_ANNOTATION in meta.annotations(one) and meta.name(one) not in kept]
    await asyncio.gather(*(_delete(session, SERVICES, one) for one in unused))
    if not kept:
        await session.client.delete_collection(NETWORKPOLICIES, namespace, selection=selection)


async def _delete(session: Session, resource: ResourceType, obj: JSONObject) -> None:
    with suppress_status(HTTPStatus.NOT_FOUND):
        await session.client.delete(resource, meta.name(obj), meta.namespace(obj))


def labels_of_networks(document: JSONObject, services: Iterable[str]) -> dict[str, str]:
    keys = {key for service in services for key in document["services"][service].get("networks", ())}
    return network_labels(document, keys, OWN_NETWORK) | network_labels(
        document, keys & shared_keys(document, "networks")
    )


def _headless_service(plan: ServicePlan) -> JSONObject:
    name = resource_name(plan.key)
    exposed = [text.split("/") for text in plan.config.get("ExposedPorts", ())][:_MAX_PORTS]
    ports = [{"name": f"{kind}-{port}", "port": int(port), "protocol": kind.upper()} for port, kind in exposed]
    selector = {WORKLOAD: name, PROJECT_LABEL: plan.place.project}
    networks = labels_of_networks(plan.definition.model.document, [plan.key])
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": {WORKLOAD: name, **networks}, "annotations": _annotations(plan)},
        "spec": {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": selector, "ports": ports},
    }


def _definition(plan: ServicePlan, image_id: str, service: JSONObject) -> JSONObject:
    """Return the service's settings as a ConfigMap. The history has no content of the engine's pods and records."""
    settings = {key: value for key, value in plan.entry.items() if not key.startswith(_NOT_COPIED)}
    settings["image-id"] = image_id
    for entry in plan.config.get("Env") or ():
        name, _, value = entry.partition("=")
        settings[f"environment.{name}"] = value
    data = {"sextant-version": "1"}
    for key, value in list(settings.items())[:_MAX_SETTINGS]:
        text = value if isinstance(value, str) else orjson.dumps(value).decode()
        data[re.sub(r"[^A-Za-z0-9_.-]", "_", key)[:200]] = text[:_MAX_SETTING_LENGTH]
    owner = {"apiVersion": "v1", "kind": "Service", "name": meta.name(service), "uid": meta.uid(service)}
    metadata = {"name": projects.DEFINITION_PREFIX + meta.name(service), "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def _annotations(plan: ServicePlan) -> dict[str, str]:
    needs = {resource_name(key): entry for key, entry in plan.definition.dependencies(plan.key).items()}
    hosts = [plan.key, plan.entry.get("container_name"), plan.entry.get("hostname")]
    hosts += [alias for endpoint in plan.networks.values() for alias in endpoint["Aliases"]]
    optional = {
        DNS_ALIASES: ",".join(sorted({host.lower() for host in hosts if host} - {resource_name(plan.key)})),
        projects.CONTAINER_NAME_ANNOTATION: plan.entry.get("container_name", ""),
        projects.OPTIONAL_ANNOTATION: ",".join(name for name in needs if not needs[name]["required"]),
        projects.RESTARTS_WITH_ANNOTATION: ",".join(name for name in needs if needs[name].get("restart")),
    }
    return {key: text for key, text in optional.items() if text} | {
        projects.SERVICE_ANNOTATION: plan.key,
        projects.COMPOSE_PROJECT_ANNOTATION: plan.definition.name,
        projects.DEPENDS_ON_ANNOTATION: ",".join(f"{name}={entry['condition']}" for name, entry in needs.items()),
        projects.EXACT_ANNOTATION: "true",
        DROPPED_ANNOTATION: orjson.dumps([one._asdict() for one in plan.dropped]).decode(),
    }

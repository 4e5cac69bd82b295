"""Finds what a takeover would delete although no container takes its place."""

from collections.abc import Sequence
from typing import NamedTuple

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS, NETWORKPOLICIES, SECRETS, SERVICES
from sextant._shared.kube.kinds.compose_variables import secret_name
from sextant._shared.kube.kinds.containers import DROPPED_ANNOTATION
from sextant._shared.kube.kinds.podreferences import references_of
from sextant._shared.kube.kinds.project_names import resource_name
from sextant._shared.kube.kinds.projects import PUBLISHES_ANNOTATION, SERVICE_ANNOTATION, ProjectService, State
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.definition import Definition
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.removal import Found
from sextant._tools.project.workloads.isolation import policy_name
from sextant._tools.project.workloads.volumes import file_object_name


class Orphans(NamedTuple):
    """The names of what no service of the Compose files stands for, as in ``secret/key``."""

    containers: list[str]
    """What Docker Compose calls orphans too: the workloads of removed services, and one-offs."""
    objects: list[str]
    """The objects of manifests."""


@in_session
async def find_orphans(session: Session) -> Orphans:
    definition = session.definition
    assert definition is not None, "only a project with Compose files gets containers"
    services = [one for one in await session.all_services() if SERVICE_ANNOTATION in meta.annotations(one.workload)]
    succeeded = {meta.uid(one.workload) for one in services if definition.has(one.name)}
    removed = {meta.uid(one.workload) for one in services} - succeeded
    companions = _companions(definition, services)
    workloads = []
    objects = []
    for one in await Deployer(session.client, *session.place).prunable():
        is_near = meta.namespace(one.obj) == session.place[1]
        is_companion = is_near and (one.resource.plural, meta.name(one.obj)) in companions
        if meta.uid(one.obj) in removed:
            workloads.append(one.name)
        elif not (meta.uid(one.obj) in succeeded or is_companion or _is_marked_as_generated(one)):
            objects.append(one.name)
    one_offs = [one.name for one in await session.one_offs() if one.replica.state is not State.REMOVING]
    return Orphans(sorted(workloads) + one_offs, sorted(objects))


def _companions(definition: Definition, services: Sequence[ProjectService]) -> set[tuple[str, str]]:
    """Return the resource and name of the objects that are generated with the workloads."""
    found = set()
    for service in services:
        workload = meta.name(service.workload)
        found |= {(SERVICES.plural, workload), (SERVICES.plural, f"{workload}-localhost")}
        references = references_of(service.template)
        found |= {(plural, name) for plural, _, name in references if plural in (SECRETS.plural, CONFIGMAPS.plural)}
    declared = map(resource_name, definition.model.document["services"])
    for workload in {*declared, *(meta.name(service.workload) for service in services)}:
        found |= {(NETWORKPOLICIES.plural, policy_name(workload)), (SECRETS.plural, secret_name(workload))}
    for kind, resource in (("secrets", SECRETS), ("configs", CONFIGMAPS)):  # they outlast a `down` of their service
        for entry in definition.model.document.get(kind, {}).values():
            found.add((resource.plural, file_object_name(kind, entry["name"])))
    return found


def _is_marked_as_generated(one: Found) -> bool:
    """Whether an object stands for a service's published port, or for its containers."""
    annotations = meta.annotations(one.obj)
    return one.resource.kind == SERVICES.kind and bool(annotations.keys() & {PUBLISHES_ANNOTATION, DROPPED_ANNOTATION})

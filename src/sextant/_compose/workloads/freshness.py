"""Whether ``up`` or ``run`` can do without a deployment, and so without loading the builders and the pipeline."""

import asyncio
from collections.abc import Mapping, Sequence

from sextant._compose.cluster.session import Session
from sextant._compose.creation import Creation
from sextant.api._projects import Health, ProjectService, State
from sextant.api.hostports import FIRST_UNPRIVILEGED_PORT, PRIVILEGED_PORT_OFFSET
from sextant.cluster.ports import start_ports
from sextant.cluster.settings import load_settings
from sextant.foundation.jsonio import JSONObject


async def are_up(
    session: Session, names: Sequence[str], existing: Mapping[str, ProjectService], creation: Creation
) -> bool:
    """Whether the services ``names`` run as the files describe them, and the flags ask for nothing more."""
    if creation.build or creation.scale or creation.pull == "always" or any(map(creation.forces, names)):
        return False
    if not names or not existing.keys() >= set(names):
        return False
    services = [existing[name] for name in names]
    for service in services:
        is_well = all(replica.health in (Health.NONE, Health.HEALTHY) for replica in service.replicas)
        if not (is_well and _is_running(service)) or _has_moved(session, service):
            return False
    return all(await asyncio.gather(*map(session.is_up_to_date, services)))


async def is_ready_for_one_off(
    session: Session, names: Sequence[str], existing: Mapping[str, ProjectService], creation: Creation
) -> bool:
    """Whether the live pod template of the one-off's service is up to date, and its dependencies are met."""
    if creation.build or creation.pull == "always" or creation.changes_one_off or creation.one_off not in existing:
        return False
    if not (definition := session.definition):
        return True
    for name in () if creation.no_deps else names:
        for dependency, entry in definition.dependencies(name).items():
            if not _meets(existing.get(dependency), entry):
                return False
    return await session.is_up_to_date(existing[creation.one_off])


def _meets(service: ProjectService | None, dependency: JSONObject) -> bool:
    if not service or not _is_running(service):
        return False
    is_healthy = all(replica.health is Health.HEALTHY for replica in service.replicas)
    return bool(
        dependency["condition"] == "service_started" or (dependency["condition"] == "service_healthy" and is_healthy)
    )


def _is_running(service: ProjectService) -> bool:
    replicas = service.current_replicas
    is_whole = len(replicas) == service.workload["spec"].get("replicas") and not service.is_scaled_down
    return is_whole and all(replica.state is State.RUNNING for replica in replicas)


def _has_moved(session: Session, service: ProjectService) -> bool:
    """Whether a service lacks a port that it asks for, which may be free by now, or which the registry took back."""
    entries = session.definition.services[service.name].get("ports", ()) if session.definition else ()
    declared = {int(text) for entry in entries if (text := str(entry.get("published"))).isdecimal()} - {0}
    published = {port.published for port in service.ports}
    shifted = {port for port in declared - published if port < FIRST_UNPRIVILEGED_PORT}
    wanted = (declared - shifted) | {port + PRIVILEGED_PORT_OFFSET for port in shifted}
    if wanted.intersection(start_ports("registry")):
        settings = load_settings(session.layout)
        if settings and "registry" in settings.added:
            return True
    return not wanted <= published

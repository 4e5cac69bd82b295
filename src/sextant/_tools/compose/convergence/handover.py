"""Removes a project's containers when ``dev`` is about to run it as workloads.

They may be those of either Compose. All volumes stay, in the claims that the workloads mount.
The files outside them are set aside, and no container is removed until all of those are safe.
"""

import asyncio
import tarfile
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._systems.containers.docker.access import wait_for_engine
from sextant._tools.compose import labels, running_marks
from sextant._tools.compose.definition import Choice, Definition, load_definition
from sextant._tools.compose.engine.client import EngineError
from sextant._tools.compose.engine.project import Container, Place, Project, list_containers, place_of
from sextant._tools.compose.engine.volumes import mounted
from sextant._tools.compose.settings import Settings
from sextant._tools.compose.threads import in_parallel
from sextant._tools.project.errors import DevError


class EngineHandOver:
    """``dev``'s access to what a project has on the engine. ``HandOver`` documents the methods."""

    async def remove_containers(self, layout: Layout, place: Place, *, keeps_files: bool) -> None:
        running_marks.remove(layout, place)
        if await _finds_engine(layout):
            await asyncio.to_thread(_hand_over, layout, place, keeps_files=keeps_files)

    async def owns_volume(self, layout: Layout, place: Place, name: str) -> bool:
        return await _finds_engine(layout) and await asyncio.to_thread(_owns_volume, layout, place, name)


async def _finds_engine(layout: Layout) -> bool:
    """Wait for the engine, and return False if there is none, or it has neither containers nor volumes."""
    stored = (layout.runtime / "docker" / folder for folder in ("containers", "volumes.v1"))
    if not any(any(folder.glob("*")) for folder in stored):  # asking would load the engine
        return False
    if (settings := load_settings(layout)) and not settings.has_docker_engine:
        return False
    await wait_for_engine(layout.docker_socket)
    return True


def _project_at(layout: Layout, place: Place) -> Project:
    from sextant._tools.compose.convergence.cluster.records import read_own_record

    project = Project(Settings(data_dir=layout.root, no_ansi=True))
    project.place = place
    record = read_own_record(project)
    project.name, project.folder = record.compose_name, Path(record.folder)
    if record.compose_files:
        project.definition = _definition_of(project, record.compose_files, "", warns=False)
    return project


def _owns_volume(layout: Layout, place: Place, name: str) -> bool:
    return any(volume["Name"] == name for volume in _project_at(layout, place).volumes())


def _hand_over(layout: Layout, place: Place, *, keeps_files: bool) -> None:
    from sextant._tools.compose.convergence.adoption import adopt_volumes

    project = _project_at(layout, place)
    if containers := project.own(list_containers(project.engine, labels.PROJECT)):
        _take_down(project, containers, keeps_files=keeps_files)
    elif keeps_files and project.definition:
        declared = project.definition.model.document.get("volumes", {}).values()
        adopt_volumes(project, [entry["name"] for entry in declared])


def _take_down(project: Project, containers: list[Container], *, keeps_files: bool) -> None:
    from sextant._tools.compose.convergence.adoption import adopt_volumes
    from sextant._tools.compose.convergence.cluster.claims import wait_for_pods
    from sextant._tools.compose.convergence.cluster.services import withdraw
    from sextant._tools.compose.convergence.cluster.sessions import in_session
    from sextant._tools.compose.convergence.networks import remove_networks
    from sextant._tools.compose.convergence.removal import remove_dataless_volumes
    from sextant._tools.compose.convergence.stopping import remove_container, stop_containers

    newest = max(containers, key=lambda one: one.summary["Created"]).labels
    project.name = newest[labels.PROJECT]
    # `dev` may be deploying other files than those that have the containers' hooks.
    files = newest.get(labels.CONFIG_FILES, "").split(",")
    project.definition = _definition_of(project, files, newest[labels.WORKING_DIR], warns=True) or project.definition
    stop_containers(project, containers, None)
    if keeps_files:
        for container in containers:
            _keep_files(project, container)
    adopt_volumes(project, mounted(containers))
    _warn_of_unadopted(project, mounted(containers))
    in_parallel(partial(remove_container, project), containers)
    remove_networks(project)
    remove_dataless_volumes(project, with_tmpfs=True)
    withdraw(project)
    in_session(wait_for_pods)(project, containers)


def _warn_of_unadopted(project: Project, names: Collection[str]) -> None:
    """Name the volumes of Docker Compose that the workloads will not get, as their claims have other data."""
    for volume in project.volumes():
        if volume["Name"] in names and not (place_of(volume) or volume["Options"]):
            project.output.warn(
                f"the volume {volume['Name']} may exist twice. The workloads use the project's claim, and "
                f"what Docker Compose's containers wrote stays in {volume['Mountpoint']}"
            )


def _keep_files(project: Project, container: Container) -> None:
    from sextant._tools.compose.convergence.set_aside import set_aside

    try:
        if archive := set_aside(project, container):
            project.output.warn(f"the files that {container.name} wrote outside volumes are now in {archive}")
    except (OSError, EngineError, tarfile.TarError) as error:
        if _has_removed_itself(project, container):
            return
        raise DevError(
            f"the files that {container.name} wrote outside volumes cannot be set aside: {error}\n"
            "the containers are stopped and kept: 'compose start' starts them, and 'compose down' gives their files up"
        ) from error


def _has_removed_itself(project: Project, container: Container) -> bool:
    """Whether a container is gone or going, as that of ``run --rm`` is once it has stopped."""
    try:
        return bool(project.engine.get(f"{container.path}/json")["State"]["Status"] == "removing")
    except EngineError as error:
        return error.is_about_missing_container


def _definition_of(project: Project, files: Sequence[str], directory: str, *, warns: bool) -> Definition | None:
    """Read some files of the project, if that is possible. Otherwise ``warns`` says so, unless it has other files."""
    try:
        return load_definition(Choice(files, project.name, directory, profiles=["*"]))
    except (DevError, OSError) as error:
        if warns and not project.definition:
            project.output.warn(f"the containers of {project.name} stop without any pre_stop: {error}")
        return None

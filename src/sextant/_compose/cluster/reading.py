"""``dev``'s options for a session's project, and what ``dev`` finds in a folder that has no Compose file."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from sextant._compose.cluster.session import Session
from sextant._compose.definition import Definition
from sextant._compose.errors import NO_FILE, RefusalError
from sextant._compose.options import ServiceOptions
from sextant._project.builds.options import DevOptions
from sextant._project.builds.release import Project, read_project
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant.apimachinery import meta
from sextant.cluster.settings import load_settings


def _common_options(session: Session) -> dict[str, Any]:
    record = session.record
    directory = session.definition.directory if session.definition else session.folder
    return {
        "directory": Path(record.folder) if record and session.definition and not session.choice.name else directory,
        "name": record.name if record else session.new_name,
        "is_named": bool(record and session.given_name),
        "trust": session.trust,
        "may_install": not session.settings.no_install,
        "may_sync": False,
        "any_port": session.settings.any_port,
    }


def service_options(session: Session, define: Callable[[], Definition], names: Sequence[str]) -> ServiceOptions:
    return ServiceOptions(**_common_options(session), is_exact=True, define=define, services=names)


def folder_options(session: Session) -> DevOptions:
    is_old = bool((settings := load_settings(session.layout)) and settings.has_old_defaults)
    may_instrument = not (is_old or session.is_set("SEXTANT_NO_INSTRUMENT"))
    return DevOptions(
        **_common_options(session), may_relay=True, may_instrument=may_instrument, has_old_defaults=is_old
    )


async def read_folder(session: Session, services: Collection[str] = ()) -> Project:
    """Read a project that has no Compose file, with only the sources of ``services`` if any are named."""
    if session.record and session.record.compose_name:  # what else the folder holds must not replace it
        raise RefusalError(f"{NO_FILE}\n{session.name} was started with -f {' -f '.join(session.record.compose_files)}")
    try:
        project = await read_project(folder_options(session), "default")
    except DevError as error:
        raise RefusalError(f"{NO_FILE}\n{error}") from error
    if file := project.contents.compose_file:
        raise RefusalError(f"{NO_FILE}\nthe project's own commands use -f {file}")
    users = {
        source.name: {meta.name(obj) for obj, _ in workloads.users_of(source.name, project.objects)} or {source.name}
        for source in project.sources
    }
    known = {meta.name(obj) for obj in project.objects if workloads.containers_of(obj)}.union(*users.values())
    if unknown := [name for name in services if name not in known]:
        raise RefusalError(f"no such service: {unknown[0]}\nthe project has: {', '.join(sorted(known))}")
    return replace(project, sources=[one for one in project.sources if not services or users[one.name] & {*services}])


async def images_of_manifests(session: Session, services: Collection[str]) -> list[str]:
    """Return the images that a project without a Compose file runs and does not build."""
    project = await read_folder(session, services)
    built = [container for one in project.sources for _, container in workloads.users_of(one.name, project.objects)]
    chosen = (obj for obj in project.objects if session.is_chosen(meta.name(obj), services))
    return [
        container["image"] for obj in chosen for container in workloads.containers_of(obj) if container not in built
    ]

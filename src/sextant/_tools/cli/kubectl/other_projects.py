"""Warns when a command that is run in one project's folder is about to reach another project."""

from collections.abc import Iterable
from http import HTTPStatus
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.kinds.projects import HOME_LABEL, PROJECT_LABEL
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.output import show
from sextant._tools.project.errors import DevError
from sextant._tools.project.records import Record, list_records, path_text


async def warn_of_other_projects(session: Session, kind: str, objects: Iterable[JSONObject]) -> None:
    """Name each other project that one of the ``objects`` belongs to. Those of no project cost no request."""
    by_project = {
        (labels[PROJECT_LABEL], labels.get(HOME_LABEL, meta.namespace(obj))): obj
        for obj in objects
        if PROJECT_LABEL in (labels := meta.labels(obj))
    }
    records = await readable_records(session) if by_project else []
    if not (own := projects_here(records)):
        return
    for (name, namespace), obj in by_project.items():
        owner = next((record for record in records if (record.name, record.namespace) == (name, namespace)), None)
        if owner in own or (owner is None and any(record.name == name for record in own)):
            continue
        place = f" in {owner.folder}" if owner and owner.folder else ""
        remedy = f", which -n {own[0].namespace} selects" if own[0].namespace != namespace else ""
        fact = f"{kind.lower()}/{meta.name(obj)} belongs to the project {name}{place}"
        show(f"warning: {fact}, not to this folder's {own[0].name}{remedy}", err=True)


async def readable_records(session: Session) -> list[Record]:
    """Return the projects' records; none if the user may not list them, or they are a newer release's."""
    try:
        with suppress_status(HTTPStatus.FORBIDDEN):
            return await list_records(session.client)
    except DevError as error:
        show(f"warning: the folder's project is unknown: {error}", err=True)
    return []


def projects_here(records: list[Record]) -> list[Record]:
    """Return the projects of the current folder, or else of the nearest one above it that has any."""
    try:
        here = Path.cwd()
    except FileNotFoundError:
        return []
    for folder in map(path_text, (here, *here.parents)):
        if found := [record for record in records if record.folder == folder]:
            return found
    return []

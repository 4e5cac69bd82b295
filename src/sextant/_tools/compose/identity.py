"""Which of the cluster's projects a Compose project is.

Compose knows a project by its name alone, so two folders called ``app`` share containers and volumes. Here the folder
counts too, unless ``-p`` names the project. Its record has ``dev``'s name for it, which is usually the folder's.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path

from sextant._shared.kube.kinds.projects import resource_name
from sextant._tools.compose.definition import Choice, Definition
from sextant._tools.project.errors import DevError
from sextant._tools.project.records import Record, path_text, require_one_origin


def find_record(records: Sequence[Record], definition: Definition, choice: Choice, here: Path) -> Record | None:
    """Return the project's record. ``here`` is the working directory, from which ``dev -f`` may have deployed it."""
    names = {resource_name(definition.name), _plain_name(definition, choice)}
    namesakes = [
        record
        for record in records
        if (record.compose_name == definition.name if record.compose_name else record.name in names)
    ]
    first_file = path_text(definition.files[0])
    own = [record for record in namesakes if record.folder == path_text(definition.directory)]
    own = own or [one for one in namesakes if one.folder == path_text(here) and first_file in one.compose_files]
    folders = path_text(definition.directory), path_text(here)
    own = own or [record for record in records if record.folder in folders and _has_volumes(record, definition)]
    if not (own or choice.name):
        moved = (record for record in namesakes if record.was_moved(set(map(resource_name, definition.services))))
        own = [replace(one, folder=path_text(definition.directory), former_folder=one.folder) for one in moved]
        require_one_origin(own)
    if own or not choice.name:
        return min(own, key=lambda record: (record.instead_of or record.namespace) != "default", default=None)
    if namesakes[1:]:
        places = " and ".join(record.folder for record in namesakes)
        raise DevError(f"the projects in {places} are all called {choice.name}: run the command in the folder of one")
    return next(iter(namesakes), None)


def find_named_by_dev(records: Sequence[Record], definition: Definition | None, here: Path) -> Record | None:
    """Return the folder's only record without a name of Compose's, if it has any of the definition's services."""
    folder = path_text(definition.directory if definition else here)
    found = [record for record in records if record.folder == folder and not record.compose_name]
    if definition:
        names = {f"{kind}/{resource_name(key)}" for key in definition.services for kind in ("deployment", "job")}
        found = [record for record in found if names & record.object_names]
    if found[1:]:
        raise DevError(f"this folder has the projects {' and '.join(one.name for one in found)}: choose one with -p")
    return next(iter(found), None)


def _has_volumes(record: Record, definition: Definition) -> bool:
    """Whether a record of a release that did not keep Compose's names lists a volume with the project's prefix."""
    names = (resource_name(f"{definition.name}_{key}") for key in definition.model.document.get("volumes", ()))
    return not record.compose_name and any(f"persistentvolumeclaim/{name}" in record.object_names for name in names)


def new_name(records: Sequence[Record], definition: Definition, choice: Choice) -> str:
    """Return ``dev``'s name for a project that has no record: one that no other project of its folder has."""
    taken = {record.name for record in records if record.folder == path_text(definition.directory)}
    plain = _plain_name(definition, choice)
    numbered = (f"{resource_name(definition.name)[:44]}-{number}" for number in count(2))
    return plain if plain not in taken else next(name for name in numbered if name not in taken)


def _plain_name(definition: Definition, choice: Choice) -> str:
    """Return the folder's name for the project that a plain ``dev`` runs there, and otherwise Compose's."""
    return resource_name(definition.directory.name if choice.is_usual else definition.name)

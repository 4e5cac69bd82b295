"""The record of a project: a ConfigMap in its namespace with its folder, its objects' names and how it last fared."""

import hashlib
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from sextant._shared.foundation.files.folders import is_gone
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds import project_updates
from sextant._shared.kube.kinds.projects import RECORD_PREFIX, resource_name
from sextant._tools.project.errors import DevError

RECORD_LABEL = project_updates.RECORD_LABEL
_VERSION = "1"
_FIELD_MANAGER = "sextant-dev-record"  # not the deployer's, which prunes what the project no longer has


@dataclass(frozen=True, slots=True)
class Record:
    """What the cluster remembers of the project ``name`` in ``namespace``.

    ``object_names``, such as ``service/web``, are reserved for it. ``instead_of`` is the namespace in which its names
    were taken, if it got one of its own. ``has_worked`` says that a version was seen to become ready.
    A Compose project also has Compose's name for it, and its files.
    ``file_nodes`` are the nodes on which its pods may leave files for the folder; ``*`` stands for all.
    ``former_folder`` is not stored: it is the stored folder of a record that was found for a folder that has moved.
    """

    name: str
    namespace: str
    folder: str = ""
    object_names: frozenset[str] = frozenset()
    instead_of: str = ""
    has_worked: bool = False
    compose_name: str = ""
    compose_files: tuple[str, ...] = ()
    file_nodes: frozenset[str] = frozenset()
    former_folder: str = ""

    def was_moved(self, services: set[str]) -> bool:
        """Whether this Compose project's folder has gone, and its namesake with these ``services`` is the same project.

        Profiles and edits add services, so it is enough that one of the two has all services of the other.
        """
        own = workload_names(self.object_names)
        is_alike = bool(self.compose_name and own and services) and (own <= services or services <= own)
        return is_alike and is_gone(self.folder)


def require_one_origin(candidates: Sequence[Record]) -> None:
    """Raise ``DevError`` if a moved folder could be the project of several records, with different folders."""
    folders = sorted({record.former_folder or record.folder for record in candidates})
    if len(folders) > 1:
        raise DevError(
            f"this folder may be the project that was in {' or in '.join(folders)}: "
            "move it back to go on with that project, or give it another name to start a new one"
        )


def workload_names(object_names: Iterable[str]) -> set[str]:
    """Return the names of the Deployments and Jobs among names such as ``deployment/web``."""
    kinds_and_names = (text.partition("/") for text in object_names)
    return {name for kind, _, name in kinds_and_names if kind in ("deployment", "job")}


def path_text(path: Path) -> str:
    """Return a path as a record has it."""
    return os.fsencode(path).decode(errors="backslashreplace")


def run_lock(build_cache: Path, name: str, folder: str) -> Path:
    """Return the file that each ``dev`` of a project locks. It stays, also when the build cache is pruned."""
    return build_cache / "projects" / hashlib.sha256(f"{name} {folder}".encode()).hexdigest()


async def find_project(client: RestClient, folder: Path, name: str = "") -> Record | None:
    """Return the record of the project that is named after its ``folder``; None if that was never deployed.

    A ``name``, which is ``dev``'s or Compose's, finds that project instead, also in another folder.

    Raises:
        DevError: projects of several other folders have that name.

    """
    folder = Path(os.path.realpath(folder))  # noqa: ASYNC240 - a local path
    wanted = resource_name(name or folder.name)
    namesakes = [one for one in await list_records(client) if one.name == wanted or (name and one.compose_name == name)]
    own = [record for record in namesakes if record.folder == path_text(folder)]
    if own or not name:
        return min(own, key=lambda record: (record.instead_of or record.namespace) != "default", default=None)
    if len(namesakes) > 1:
        folders = " and ".join(record.folder for record in namesakes)
        raise DevError(f"the projects in {folders} are all called {name}: run the command in the folder of one")
    return next(iter(namesakes), None)


async def list_records(client: RestClient) -> list[Record]:
    """Return the records of all namespaces."""
    listed = await client.list(CONFIGMAPS, selection=Selection(labels=RECORD_LABEL))
    return [_decode(obj) for obj in listed["items"] or ()]


async def read_record(client: RestClient, name: str, namespace: str) -> Record | None:
    """Return a project's record; None if it has none, or the user may not read it."""
    with suppress_status(HTTPStatus.FORBIDDEN):
        if obj := await find(client, CONFIGMAPS, _config_map(name), namespace):
            return _decode(obj)
    return None


async def write_record(client: RestClient, record: Record) -> None:
    """Store a record. A user who may not write ConfigMaps deploys without one."""
    metadata = {"name": _config_map(record.name), "namespace": record.namespace, "labels": {RECORD_LABEL: record.name}}
    data = {
        "version": _VERSION,
        "folder": record.folder,
        "objects": "\n".join(sorted(record.object_names)),
        "insteadOf": record.instead_of,
        "hasWorked": "true" if record.has_worked else "false",
    }
    if record.compose_name:
        data |= {"composeName": record.compose_name, "composeFiles": "\n".join(record.compose_files)}
    if record.file_nodes:
        data["fileNodes"] = "\n".join(sorted(record.file_nodes))
    obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    with suppress_status(HTTPStatus.FORBIDDEN):
        await client.apply(CONFIGMAPS, obj, field_manager=_FIELD_MANAGER, force=True)


async def delete_record(client: RestClient, record: Record) -> None:
    with suppress_status(HTTPStatus.NOT_FOUND):
        await client.delete(CONFIGMAPS, _config_map(record.name), record.namespace)


def _config_map(project: str) -> str:
    return RECORD_PREFIX + project


def _decode(obj: JSONObject) -> Record:
    metadata = obj["metadata"]
    data = obj.get("data") or {}
    if data.get("version") != _VERSION:
        raise DevError(
            f"configmap/{metadata['name']} in the namespace {metadata['namespace']} is not a project record of "
            f"version {_VERSION}: use the newer Sextant that wrote it, or delete it"
        )
    return Record(
        metadata["name"].partition(".")[2],
        metadata["namespace"],
        data.get("folder", ""),
        frozenset(data.get("objects", "").splitlines()),
        data.get("insteadOf", ""),
        data.get("hasWorked") == "true",
        data.get("composeName", ""),
        tuple(data.get("composeFiles", "").splitlines()),
        frozenset(data.get("fileNodes", "").splitlines()),
    )

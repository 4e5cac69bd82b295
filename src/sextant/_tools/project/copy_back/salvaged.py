"""Sets aside the files of the containers that ``application_data`` cannot follow to their end, such as a Job's.

A request in the runtime's directory names such containers, so their pods need no change. Whenever the runtime removes
one, it leaves what was written into the sources beside that request. The files stay there until they are in an archive.
"""

import asyncio
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from http import HTTPStatus
from pathlib import Path

import msgspec

from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.cri.api import RUNTIME
from sextant._shared.cri.salvage import (
    FILES,
    FOLDER,
    HEADER_BYTES,
    LISTS,
    REQUEST,
    Request,
    is_bytecode,
    module_of,
    request_name,
    request_name_of,
)
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.copy_back import databases
from sextant._tools.project.copy_back.accounting import Item, Outcome
from sextant._tools.project.copy_back.archives import Archives, bulk_warnings
from sextant._tools.project.copy_back.container import File, parse_versions
from sextant._tools.project.copy_back.copier import MAX_FILE_BYTES, batches
from sextant._tools.project.copy_back.declarations import Declarations
from sextant._tools.project.copy_back.deployed_images import read_images, source_of
from sextant._tools.project.copy_back.folder import Folder, digest_of
from sextant._tools.project.copy_back.names import listed
from sextant._tools.project.copy_back.sources import copy_scope
from sextant._tools.project.copy_back.writers import Writer, copied_folders, deployed_folder
from sextant._tools.project.deploying.target import LOCAL_REPOSITORY
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import containers_of
from sextant._tools.project.sources.languages.template import APP, APP_LINK

_PATHS = (APP_LINK, APP)
_SYNC_STATE = "/.sextant/run"
_ENDING_SECONDS = 45


class _Request(Request, frozen=True):
    project: tuple[str, str]
    """Its name and namespace."""
    folder: bytes
    mounts: list[str]


class SalvagedFiles:
    """Those of one project on the nodes of this machine. Without the cluster's ``layout``, nothing is done."""

    def __init__(
        self, client: RestClient, project: str, namespace: str, layout: Layout | None, tell: Callable[[str], None]
    ) -> None:
        self._client = client
        self._project = project, namespace
        self._layout = layout
        self._tell = tell
        self._failed: set[Path] = set()

    @cached_property
    def stores(self) -> dict[Path, Layout]:
        """The folders of the runtimes that take requests, each with its node's layout."""
        if not self._layout:
            return {}
        further = further_nodes(self._layout, load_settings(self._layout) or ClusterSettings())
        folders = {layout.runtime / FOLDER: layout for layout in (self._layout, *(node.layout for node in further))}
        return {folder: layout for folder, layout in folders.items() if os.access(folder, os.W_OK)}

    def request(self, objects: Iterable[JSONObject], folders: Mapping[str, Path]) -> None:
        """Ask for the files of the containers whose image runs a copy of one of ``folders``."""
        if copy_scope() != "none":
            for writer, place in self._places(objects):
                if folder := folders.get(writer.container.get("image", "")):
                    mounts = [str(mount.relative_to(APP)) for mount in writer.mounts() if mount.is_relative_to(APP)]
                    request = _Request(_PATHS, _SYNC_STATE, self._project, os.fsencode(folder), mounts)
                    place.mkdir(exist_ok=True)
                    write_atomic(place / REQUEST, msgspec.json.encode(request))

    def covers(self, writer: Writer) -> bool:
        """Whether a container's node is of this machine, and has a request for its files."""
        name = request_name(meta.namespace(writer.pod), writer.container["name"], writer.container["image"])
        asked = (load_settings(layout) for store, layout in self.stores.items() if (store / name / REQUEST).exists())
        return any(node and node.effective_node_name == writer.pod["spec"].get("nodeName") for node in asked)

    async def request_existing(self) -> bool:
        """Request the salvage of files for the pods that have no request yet. Return whether any got one."""
        name, namespace = self._project
        pods = [pod for pod in await self._pods() if not self._is_requested(pod)]
        if not (pods and self._layout):
            return False
        if root := await deployed_folder(self._client, name, namespace, self._layout.build_cache):
            self.request(pods, await self._folders_of(pods, root))
        return any(map(self._is_requested, pods))

    async def _folders_of(self, pods: Iterable[JSONObject], root: Path) -> dict[str, Path]:
        """Return the folder that each image runs a copy of. ``fetched`` asks the unrecorded images that this misses."""
        name, namespace = self._project
        recorded = await read_images(self._client, name, namespace)
        folders = {image: Folder(root, copy.folder).path for image, copy in recorded.items() if copy}
        sources = await asyncio.to_thread(copied_folders, root, name)
        for image in {container["image"] for pod in pods for container in containers_of(pod)} - recorded.keys():
            if image.startswith(f"{LOCAL_REPOSITORY}/{namespace}/") and source_of(image) in sources:
                folders[image] = root / sources[source_of(image)]
        return folders

    async def collect(self) -> None:
        """Set aside what the runtimes have left. What cannot be stays there, and a warning says where."""
        found = {files for store in self.stores for files in store.glob(f"*/*/{FILES}")}
        for files in sorted(found - self._failed, key=_removal_time):
            try:
                request = _request_in(files.parents[1])
                if request.project == self._project:
                    await self._collect(files, request)
            except (OSError, DevError, msgspec.DecodeError) as error:
                self._failed.add(files)
                self._tell(f"warning: files of a removed container stay in {files}: {one_sentence(error)}")

    async def collect_last(self) -> None:
        """Wait until a deleted project's containers are gone, ``collect`` their files, and withdraw its requests."""
        requests = (file for store in self.stores for file in store.glob(f"*/{REQUEST}"))
        places = {file.parent for file in requests if _request_in(file.parent).project == self._project}
        try:
            await self._wait_for_removal(places)
        except SextantError as error:
            self._tell(f"warning: repeat the command to set aside what containers have written: {one_sentence(error)}")
            places.clear()
        await self.collect()
        for place in places:
            if not any(presence.exists(entry / FILES) for entry in presence.entries(place)):
                remove_tree(place)

    async def _wait_for_removal(self, places: set[Path]) -> None:
        """Wait until the runtimes have removed the containers of these requests.

        The runtimes are asked directly, as a finished pod leaves the API before its containers are removed.
        """
        for store in {place.parent for place in places}:
            patience = Patience(self._client.clock, _ENDING_SECONDS)
            while True:
                reply = await NodeImageStore(self.stores[store]).call("ListContainers", {}, RUNTIME)
                if places.isdisjoint(store / request_name_of(one) for one in reply.get("containers") or ()):
                    break
                await patience.sleep_or_raise(DevError("they are slow to end"))

    async def _collect(self, files: Path, request: _Request) -> None:
        folder = Folder(Path(os.fsdecode(request.folder)), ".")
        async with folder.turn():
            if not os.access(files, os.F_OK):  # another command has taken them
                return
            items = await asyncio.to_thread(_unsaved, files, folder, request) if copy_scope() != "none" else []
            for warning in bulk_warnings({item.name: item.size for item in items}):
                self._tell(f"warning: {warning}")
            for batch in batches([item for item in items if item.size <= MAX_FILE_BYTES]):
                names = [name for item in batch for name in item.versions]
                self._tell(f"set aside in {await asyncio.to_thread(_archive, files, names, folder)}: {listed(names)}")
            if large := [item.name for item in items if item.size > MAX_FILE_BYTES]:
                raise DevError(f"move or delete those over {MAX_FILE_BYTES >> 20} MiB: {listed(large)}")
            await asyncio.to_thread(remove_tree, files.parent)

    async def _pods(self) -> list[JSONObject]:
        name, home = self._project
        if self.stores:
            for namespace in ("", home):
                with suppress_status(HTTPStatus.FORBIDDEN):  # deploying takes no rights to other namespaces
                    found = await self._client.list(
                        PODS, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={name}")
                    )
                    pods = (pod | {"apiVersion": "v1", "kind": "Pod"} for pod in found["items"] or ())
                    return [pod for pod in pods if meta.namespace(pod) == home or _has_image_of(pod, home)]
        return []

    def _is_requested(self, pod: JSONObject) -> bool:
        return all((place / REQUEST).exists() for _, place in self._places([pod]))

    def _places(self, objects: Iterable[JSONObject]) -> Iterator[tuple[Writer, Path]]:
        """Yield the containers whose files may end with them, each with the folder of its request in each runtime."""
        for obj in objects:
            for container in containers_of(obj):
                writer = Writer(meta.name(obj), pod_template(obj) or {}, container)
                if "name" in container and not (writer.mark and writer.leaves_files):
                    name = request_name(meta.namespace(obj), container["name"], container.get("image", ""))
                    yield from ((writer, store / name) for store in self.stores)


def _request_in(place: Path) -> _Request:
    return msgspec.json.decode((place / REQUEST).read_bytes(), type=_Request)


def _has_image_of(pod: JSONObject, home: str) -> bool:
    return any(one["image"].startswith(f"{LOCAL_REPOSITORY}/{home}/") for one in containers_of(pod))


def _removal_time(files: Path) -> int:
    try:
        return files.parent.stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _unsaved(files: Path, folder: Folder, request: _Request) -> list[Item]:
    """Return the files that are neither disposable nor known to be elsewhere. A database goes with its logs."""
    sizes = dict(_sizes(files))
    declarations = Declarations(folder.path)
    saved = set(_saved_versions(files.with_name(LISTS)))
    headers = {name: _header(files / name) for name in sizes}
    items = []
    for name, parts in databases.with_logs(headers).items():
        is_mount_point = name in request.mounts and not sizes[name]
        module = module_of(name)
        is_compiled = module and is_bytecode(headers[name]) and os.path.lexists(folder.path / module)
        if is_mount_point or is_compiled or declarations.is_disposable(name):
            continue
        versions = {part: "link" if (files / part).is_symlink() else digest_of(files / part) for part in parts}
        size = sum(sizes[part] for part in parts)
        if not all(version in saved or folder.has(*version) for version in versions.items()):
            items.append(Item(name, Outcome.SET_ASIDE, versions, size))
    return items


def _header(path: Path) -> bytes:
    if path.is_symlink():
        return b"link"
    with path.open("rb") as file:
        return file.read(HEADER_BYTES)


def _sizes(files: Path) -> Iterator[tuple[str, int]]:
    folders = [files]
    while folders:
        for path in folders.pop().iterdir():
            if not path.is_symlink() and path.is_dir():
                folders.append(path)
            else:
                yield str(path.relative_to(files)), path.lstat().st_size


def _saved_versions(lists: Path) -> Iterator[tuple[str, str]]:
    """Yield the names and digests of what file sync has sent to the container, or copied from it."""
    for file in (lists / "settled", lists / "aside"):
        if not file.is_symlink() and file.is_file() and file.stat().st_size <= MAX_FILE_BYTES:
            for path in _PATHS:
                yield from parse_versions(os.fsdecode(file.read_bytes()), path).items()


def _archive(files: Path, names: list[str], folder: Folder) -> Path:
    """Move files into a new archive."""
    archive = Archives(folder).add({name: _read(files / name) for name in names})
    for name in names:
        (files / name).unlink()
    return archive


def _read(path: Path) -> File:
    status = path.lstat()
    content = os.readlink(os.fsencode(path)) if path.is_symlink() else path.read_bytes()  # noqa: PTH115 - verbatim
    return File(content, status.st_mode, status.st_mtime, path.is_symlink())

"""Sets aside the files of unsynced containers that no runtime of this machine salvages, before they are replaced.

Such a container runs on another machine or runtime, so its files are read by ``exec``. A second container of its image
shows which of them it has written.
"""

import asyncio
import contextlib
import stat
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath

from sextant._cluster.layout import Layout
from sextant._shared.cri.salvage import is_bytecode, module_of
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._tools.project.copy_back import databases
from sextant._tools.project.copy_back.accounting import Item, Outcome
from sextant._tools.project.copy_back.application_data import COPY_SECONDS, FAILURES, require_consent
from sextant._tools.project.copy_back.archives import Archives, bulk_warnings
from sextant._tools.project.copy_back.copier import MAX_FILE_BYTES, batches
from sextant._tools.project.copy_back.declarations import Declarations
from sextant._tools.project.copy_back.deployed_images import (
    INTERPRETERS,
    Images,
    SourceCopy,
    copy_of,
    probe_image,
    read_images,
    source_of,
    write_images,
)
from sextant._tools.project.copy_back.folder import Folder
from sextant._tools.project.copy_back.interpreters import InterpretedFiles, Interpreter, Version
from sextant._tools.project.copy_back.names import listed
from sextant._tools.project.copy_back.pods import image_reader_of, reader_of, run_command
from sextant._tools.project.copy_back.salvaged import SalvagedFiles
from sextant._tools.project.copy_back.sources import copy_scope
from sextant._tools.project.copy_back.writers import Writer, copied_folders, deployed_folder, services_elsewhere
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import containers_of, keep_files
from sextant._tools.project.sources.languages.template import APP, APP_LINK

_OWN_RUNTIME = "sextant://"
_ATTEMPTS = 3


@dataclass(frozen=True, slots=True)
class FetchedFiles:
    """Those of one project. Without the local cluster's ``layout``, nothing is done."""

    client: RestClient
    project: str
    namespace: str
    layout: Layout | None
    tell: Callable[[str], None]
    confirm: Callable[[str], Awaitable[bool]] | None = None

    async def remember(self, objects: Sequence[JSONObject], folders: Mapping[str, Path], root: Path) -> None:
        """Record the images of ``objects`` before they are applied, and forget those that no pod runs any more.

        ``folders`` has the source folder of each image that runs a copy of one. ``root`` is the project's folder.
        """
        if not self.layout:
            return
        recorded = await read_images(self.client, self.project, self.namespace)
        in_use = {container["image"] for pod in await self._pods() for container in _containers_in(pod)}
        images = {image: copy for image, copy in recorded.items() if image in in_use}
        for image in (str(container.get("image")) for obj in objects for container in containers_of(obj)):
            if image in folders:
                images[image] = await asyncio.to_thread(copy_of, folders[image], root)
            elif source_of(image):
                images.setdefault(image, None)
        if images != recorded:
            await write_images(self.client, self.project, self.namespace, images)

    async def set_aside(self, is_ending: Callable[[JSONObject], bool]) -> None:
        """Save the files of the pods that are about to end.

        Raises:
            DevError: some are only in a container, which must therefore stay.

        """
        if not self.layout or copy_scope() == "none" or not (writers := await self._unsalvaged(is_ending)):
            return
        root = await deployed_folder(self.client, self.project, self.namespace, self.layout.build_cache)
        images = await read_images(self.client, self.project, self.namespace)
        if unrecorded := [writer for writer in writers if writer.container["image"] not in images]:
            images |= await self._examine(unrecorded, root)
        for writer in writers:
            copy = images.get(writer.container["image"])
            if not copy:
                continue
            if root:
                failure = await self._try_fetch(writer, Folder(root, copy.folder), INTERPRETERS[copy.language])
            else:
                failure = "the project's folder is not where it was deployed from"
            if failure:
                await require_consent(writer.name, failure, self.tell, self.confirm)

    async def _examine(self, writers: Sequence[Writer], root: Path | None) -> Images:
        """Probe the images that the record lacks for a copy of sources.

        Files whose source folder is unknown go to the project's folder, ``root``.

        If an image does not answer, and its folder would be deployed as a copy today, it counts as one.
        """
        folders = await asyncio.to_thread(copied_folders, root, self.project) if root else {}
        images: Images = {}
        for writer in writers:
            image = writer.container["image"]
            folder = folders.get(source_of(image))
            if image in images:
                continue
            images[image] = None
            try:
                language = await probe_image(self.client, writer)
            except FAILURES as error:
                if root and folder:
                    images[image] = await asyncio.to_thread(copy_of, root / folder, root)
                else:
                    await require_consent(writer.name, one_sentence(error), self.tell, self.confirm)
                continue
            if language and root:
                images[image] = SourceCopy(folder or ".", language)
            elif language:
                await require_consent(writer.name, "its folder is unknown", self.tell, self.confirm)
        return images

    async def _unsalvaged(self, is_ending: Callable[[JSONObject], bool]) -> list[Writer]:
        """Return the built containers that have started, and whose files nothing else keeps."""
        salvaged = SalvagedFiles(self.client, self.project, self.namespace, self.layout, self.tell)
        writers = []
        for pod in filter(is_ending, await self._pods()):
            for container in _containers_in(pod):
                writer = Writer(meta.name(pod), pod, container)
                identifier = _status_of(writer).get("containerID", "")
                is_salvaged = identifier.startswith(_OWN_RUNTIME) and salvaged.covers(writer)
                is_mounted = any(map(PurePosixPath(APP).is_relative_to, writer.mounts()))
                is_safe = is_salvaged or is_mounted or writer.is_copied or writer.is_read_only
                if identifier and source_of(container["image"]) and not is_safe:
                    writers.append(writer)
        return writers

    async def _pods(self) -> list[JSONObject]:
        selection = Selection(labels=f"{PROJECT_LABEL}={self.project}")
        pods = list((await self.client.list(PODS, self.namespace, selection=selection))["items"] or ())
        for service in await services_elsewhere(self.client, self.project, self.namespace):
            pods += [replica.pod for replica in service.replicas]
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    async def _try_fetch(self, writer: Writer, folder: Folder, interpreter: Interpreter) -> str:
        """Fetch a container's changed files, and return why that failed, or "".

        A file may change meanwhile, and the container may end.
        """
        saved: dict[str, str] = {}
        failure = ""
        for _ in range(_ATTEMPTS):
            try:
                async with timeout(self.client.clock, COPY_SECONDS):
                    await self._fetch(writer, folder, interpreter, saved)
            except FAILURES as error:
                failure = one_sentence(error)
            else:
                return ""
            live = await find(self.client, PODS, writer.name, meta.namespace(writer.pod))
            writer = replace(writer, pod=live or writer.pod | {"status": {}})
        return failure

    async def _fetch(self, writer: Writer, folder: Folder, interpreter: Interpreter, saved: dict[str, str]) -> None:
        idle = [*interpreter.command, interpreter.idle_program]
        mounts = [str(mount.relative_to(APP)) for mount in writer.mounts() if mount.is_relative_to(APP)]

        def files_of(pod: JSONObject) -> InterpretedFiles:
            return InterpretedFiles(
                partial(run_command, self.client, pod, writer.container["name"]), interpreter, APP_LINK
            )

        if not (reader := self._reader(writer, idle)):
            self.tell(f"warning: what {writer.name} has written, if anything, was lost when its container ended")
            return
        async with image_reader_of(self.client, writer.pod, writer.container, idle) as pod:
            image = await files_of(pod).listing(mounts)
        for name, version in image.items():
            saved.setdefault(name, version.digest)
        async with reader as pod, folder.turn():
            await archive_changed(files_of(pod), mounts, saved, folder, self.tell)
        if _is_running(writer):  # Kubernetes offers no way to read the files of a container that has stopped
            self.tell(f"warning: files that {writer.name} writes from now until it stops are saved only in volumes")

    def _reader(self, writer: Writer, idle: Sequence[str]) -> contextlib.AbstractAsyncContextManager[JSONObject] | None:
        """Return the pod by way of which a container's files are read, if there can be one."""
        if _is_running(writer):
            return contextlib.nullcontext(writer.pod)
        if writer.keeps_files and _status_of(writer).get("containerID", "").startswith(_OWN_RUNTIME):
            return reader_of(self.client, writer.pod, writer.container, idle)
        return None


def keep_for_fetching(objects: Sequence[JSONObject], images: Collection[str]) -> None:
    """Ask the nodes to keep the files of the containers of ``images``, so that a finished Job's can be read."""
    for obj in objects:
        for container in containers_of(obj):
            if container.get("image") in images:
                keep_files(obj, container)


async def archive_changed(
    container: InterpretedFiles,
    mounts: Sequence[str],
    saved: dict[str, str],
    folder: Folder,
    tell: Callable[[str], None],
) -> None:
    """Set aside the files whose digests are not those in ``saved``, and enter them there. Raise if any is left."""
    listing = await container.listing(mounts)
    items = await asyncio.to_thread(_unsaved, listing, saved, folder)
    for warning in bulk_warnings({item.name: item.size for item in items}):
        tell(f"warning: {warning}")
    for batch in batches([item for item in items if item.size <= MAX_FILE_BYTES and all(item.versions.values())]):
        files = await container.read({name: listing[name] for item in batch for name in item.versions})
        whole = (item for item in batch if item.versions.keys() <= files.keys())
        if members := {name: files[name] for item in whole for name in item.versions}:
            archive = await asyncio.to_thread(Archives(folder).add, members)
            tell(f"set aside in {archive}: {listed(members)}")
            saved.update({name: listing[name].digest for name in members})
    if left := [item.name for item in items if not item.versions.items() <= saved.items()]:
        raise DevError(f"unreadable, still changing or over {MAX_FILE_BYTES >> 20} MiB: {listed(left)}")


def _unsaved(listing: Mapping[str, Version], saved: Mapping[str, str], folder: Folder) -> list[Item]:
    """Return the files that are neither disposable nor elsewhere. A database goes with its logs."""
    declarations = Declarations(folder.path)
    headers = {name: version.header for name, version in listing.items()}

    def is_saved(name: str, digest: str) -> bool:
        return saved.get(name) == digest or (stat.S_ISREG(listing[name].mode) and folder.has(name, digest))

    items = []
    for name, parts in databases.with_logs(headers).items():
        is_compiled = module_of(name) in listing and is_bytecode(headers[name])
        versions = {part: listing[part].digest for part in parts}
        if not (is_compiled or declarations.is_disposable(name) or all(is_saved(*one) for one in versions.items())):
            items.append(Item(name, Outcome.SET_ASIDE, versions, sum(listing[part].size for part in parts)))
    return items


def _containers_in(pod: JSONObject) -> list[JSONObject]:
    return [*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())]


def _is_running(writer: Writer) -> bool:
    return "running" in _status_of(writer).get("state", ())


def _status_of(writer: Writer) -> JSONObject:
    status = writer.pod.get("status") or {}
    containers = (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ()))
    return next((one for one in containers if one["name"] == writer.container["name"]), {})

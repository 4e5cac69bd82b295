"""The Transfer service, by which containerd 2's clients pull, push, import, export and tag images.

What a transfer has stored so far is held in memory only. So if it fails, or the runtime is killed, that is garbage.
"""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import re
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.manifest import (
    DOCKER_CONFIG,
    INDEX_TYPES,
    MANIFEST_TYPES,
    OCI_CONFIG,
    Descriptor,
    Index,
    chain_ids,
    parse_config,
    parse_descriptor,
)
from sextant._shared.images.oci.platform import Platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.hosts import default_host
from sextant._shared.images.remote.repository import Repository
from sextant._shared.images.remote.resolver import Credentials
from sextant._systems.containers.runtime.containerd.export import export
from sextant._systems.containers.runtime.containerd.image_names import extra_names, imported_names
from sextant._systems.containers.runtime.containerd.image_tree import (
    Selection,
    is_distributable,
    is_document,
    platform_of,
    read_document,
    reference_labels,
)
from sextant._systems.containers.runtime.containerd.images import Images
from sextant._systems.containers.runtime.containerd.protocol import Call, type_of, unpack
from sextant._systems.containers.runtime.containerd.storage import GC, Resource, Storage, uninterrupted
from sextant._systems.containers.runtime.containerd.streaming import TYPES, ClientStream, Streaming
from sextant._systems.containers.runtime.errors import NotFoundError, UnimplementedError
from sextant._systems.containers.runtime.image.archive import import_index
from sextant._systems.containers.runtime.image.transfer import Transfer

_PARALLEL_BLOBS = 3
_PROGRESS_SECONDS = 0.3
_MAX_SOURCES = 15  # repositories of 255 bytes that fit into a label


class Transfers:
    """containerd's Transfer service."""

    def __init__(self, storage: Storage, images: Images, streams: Streaming) -> None:
        self._storage = storage
        self._images = images
        self._streams = streams

    async def Transfer(self, request: JSONObject, call: Call) -> JSONObject:
        ends = (request.get("source", {}), request.get("destination", {}))
        source, destination = (type_of(end).removeprefix(TYPES) for end in ends)
        if (operation := _OPERATIONS.get((source, destination))) is None:
            raise UnimplementedError(f"method Transfer not implemented for {source} to {destination}")
        async with AsyncExitStack() as stack:
            if destination == "ImageStore":
                self._storage.require_owner()
                self._storage.daemon.records.ensure_namespace(
                    call.namespace
                )  # a crash is then followed by a collection
                stack.callback(self._storage.has_garbage.set)
            id_ = request.get("options", {}).get("progressStream")
            progress = await stack.enter_async_context(self._streams.take(call, id_)) if id_ else None
            held = stack.enter_context(self._storage.using(call.namespace))
            job = _Job(self._storage, self._images, self._streams, call, held, progress)
            await operation(job, unpack(ends[0], TYPES + source), unpack(ends[1], TYPES + destination))
        return {}


@dataclass(frozen=True, slots=True)
class _Job:
    """One transfer. ``held`` is safe from garbage collection until it ends."""

    storage: Storage
    images: Images
    streams: Streaming
    call: Call
    held: set[Resource]
    progress: ClientStream | None

    async def pull(self, registry: JSONObject, store: JSONObject) -> None:
        name, platforms = registry["reference"], self._unpack_platforms(store)
        self._report(f"Resolving from OCI Registry ({name})")
        async with self._connect(registry) as repository:
            top, data = await repository.manifest(repository.reference.target)
            await self._plugin.verify(repository, top)
            self._report(f"Pulling from OCI Registry ({name})")
            self._report("fetching image content", name=name, desc=top.to_json())
            self.storage.blobs.put(data, top.digest)
            await self._fetch(repository, top, Selection.of(store), name)
        for platform in platforms:
            if not any(Selection([platform]).manifests(self.storage.blobs, top)):
                raise NotFoundError(f"no match for platform {platform} in manifest")
        await self._unpack(top, platforms)
        self._save(store, top)
        self._report(f"Completed pull from OCI Registry ({name})")

    async def push(self, store: JSONObject, registry: JSONObject) -> None:
        blobs, top = self.storage.blobs, parse_descriptor(self._image(store["name"])["target"], "target")
        tree = [blob for _, blob in Selection.of(store).walk(blobs, top) if is_distributable(blob)]
        for blob in tree:
            self.storage.blob_info(self.call, blob.digest)
        self._report(f"Pushing to OCI Registry ({registry['reference']})")
        async with self._connect(registry) as repository:
            # A registry takes a manifest only after all that it lists.
            tree.reverse()
            for blob in sorted(tree, key=lambda one: (one.media_type in INDEX_TYPES, is_document(one))):
                self._report_blob("uploading", blob, 0)
                if is_document(blob):
                    tag = repository.reference.target if blob is top else ""
                    await repository.put_manifest(blob.media_type, blobs.read(blob.digest), tag)
                else:
                    with blobs.path(blob.digest).open("rb") as file:
                        await repository.put_blob(blob, file)
                self._report_blob("complete", blob, blob.size)
        self._report(f"Completed push to OCI Registry ({registry['reference']})")

    async def tag(self, source: JSONObject, store: JSONObject) -> None:
        self._save(store, parse_descriptor(self._image(source["name"])["target"], "target"))

    async def import_(self, source: JSONObject, store: JSONObject) -> None:
        if source["forceCompress"]:
            raise UnimplementedError("layers are not compressed on import: let the client do it (ctr --local)")
        blobs, platforms = self.storage.blobs, self._unpack_platforms(store)
        self._report("Importing")
        async with (
            self._spooled(source["stream"]) as archive,
            self.storage.importing,
            self.storage.daemon.metadata.images.lease(),
        ):
            top = await uninterrupted(asyncio.to_thread(import_index, archive, blobs))
            for _, blob in Selection().walk(blobs, top):
                if blobs.has(blob.digest):
                    self._add(blob)
        for _, blob in Selection.of(store).walk(blobs, top):
            if is_document(blob):
                self.storage.blob_info(self.call, blob.digest)
        await self._unpack(top, platforms)
        self._save(store, top, may_be_nameless=True)
        index = read_document(blobs, top)
        for entry in index.manifests if isinstance(index, Index) else ():
            self._save_extras(store, entry, imported_names(store["extraReferences"], entry))
        self._report("Completed import")

    async def export(self, store: JSONObject, destination: JSONObject) -> None:
        async with self.streams.take(self.call, destination["stream"]) as stream:
            if any(reference["isPrefix"] for reference in store["extraReferences"]):
                raise UnimplementedError("prefix lookup on export")
            images = [self._image(one["name"]) for one in (store, *store["extraReferences"]) if one["name"]]
            self._report("Exporting")
            for piece in export(self.storage, self.call, images, destination):
                await stream.write(piece)
        self._report("Completed export")

    async def echo(self, source: JSONObject, destination: JSONObject) -> None:
        async with (
            self.streams.take(self.call, source["stream"]) as incoming,
            self.streams.take(self.call, destination["stream"]) as outgoing,
        ):
            async for piece in incoming.read():
                await outgoing.write(piece)

    # --- registries -----------------------------------------------------------------------------------------------

    @property
    def _plugin(self) -> Transfer:
        plugin = self.storage.daemon.plugins("transfer").single()
        if not isinstance(plugin, Transfer):
            raise UnimplementedError("the transfer plug-in in use serves only the CRI")
        return plugin

    @asynccontextmanager
    async def _connect(self, registry: JSONObject) -> AsyncIterator[Repository]:
        reference, resolver = parse_reference(registry["reference"]), registry.get("resolver", {})
        if resolver.get("httpDebug", "DISABLED") != "DISABLED":
            raise UnimplementedError("HTTP requests are not dumped or traced: let the client do it (ctr --local)")
        async with self._plugin.connect(
            reference,
            await self._credentials(registry, reference.host) if resolver.get("authStream") else Credentials(),
            hosts_dir=Path(resolver["hostDir"]) if resolver.get("hostDir") else None,
            plain_http=resolver.get("defaultScheme") == "http",
            header=list(resolver.get("headers", {}).items()),
        ) as repository:
            yield repository

    async def _credentials(self, registry: JSONObject, name: str) -> Credentials:
        async with self.streams.take(self.call, registry["resolver"]["authStream"]) as stream:
            host = default_host(name, plain_http=False).host
            stream.send("AuthRequest", {"host": host, "reference": registry["reference"]})
            answer = await stream.receive("AuthResponse")
        if answer is None:
            return Credentials()
        if answer["authType"] == "HEADER":
            return Credentials(registry_token=answer["secret"].removeprefix("Bearer "))
        if answer["authType"] == "REFRESH":
            return Credentials(identity_token=answer["secret"])
        return Credentials(answer["username"], answer["secret"])

    async def _fetch(self, repository: Repository, top: Descriptor, selection: Selection, name: str) -> None:
        limit = asyncio.Semaphore(_PARALLEL_BLOBS)

        async def fetch_leaf(blob: Descriptor, parent: str) -> None:
            async with limit:
                await self._fetch_blob(repository, blob, parent)

        try:
            async with asyncio.TaskGroup() as group:
                for parent, blob in selection.walk(self.storage.blobs, top):
                    self.held.add(Resource("content", blob.digest))
                    parent_name = _progress_name(parent) if parent else name
                    if is_document(blob):
                        await self._fetch_blob(repository, blob, parent_name)
                    else:
                        group.create_task(fetch_leaf(blob, parent_name), name=f"fetch {blob.digest}")
        except BaseExceptionGroup as problems:
            raise problems.exceptions[0] from None

    async def _fetch_blob(self, repository: Repository, blob: Descriptor, parent: str) -> None:
        blobs, reference = self.storage.blobs, repository.reference
        known = self.storage.content.find(self.call.namespace, blob.digest)
        if not is_document(blob):
            watcher = asyncio.create_task(self._watch(blob, parent), name="progress")
            try:
                await self._plugin.download(repository, blob)
            finally:
                watcher.cancel()
        elif not blobs.has(blob.digest):
            _, data = await repository.manifest(blob.digest)
            blobs.put(data, blob.digest)
        label = f"containerd.io/distribution.source.{re.sub(r':[0-9]+$', '', reference.host)}"
        sources = {reference.path, *(known["labels"].get(label, "").split(",") if known else ())} - {""}
        self._add(blob, {label: ",".join(sorted(sources)[:_MAX_SOURCES])})
        self._report_blob("already exists" if known else "complete", blob, 0 if known else blob.size, parent)

    async def _watch(self, blob: Descriptor, parent: str) -> None:
        while self.progress:
            with suppress(FileNotFoundError):
                self._report_blob(
                    "downloading", blob, self.storage.blobs.ingest_path(blob.digest).stat().st_size, parent
                )
            await self.storage.daemon.context.clock.sleep(_PROGRESS_SECONDS)

    # --- the local store ------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def _spooled(self, id_: str) -> AsyncIterator[Path]:
        """Receive a stream's bytes as a file, in a temporary directory of its own."""
        imports = self.storage.daemon.directory / "imports"
        make_dir(imports)
        archive = Path(tempfile.mkdtemp(dir=imports), "archive")
        try:
            async with self.streams.take(self.call, id_) as stream:
                with archive.open("wb") as file:  # noqa: ASYNC230 - written to the page cache, as downloads are
                    async for piece in stream.read():
                        file.write(piece)
            yield archive
        finally:
            await asyncio.to_thread(remove_tree, archive.parent)

    def _image(self, name: str) -> JSONObject:
        image = self.images.current().get(self.call.namespace, name)
        self.held.add(Resource("content", image["target"]["digest"]))
        return image

    def _add(self, blob: Descriptor, labels: dict[str, str] | None = None) -> None:
        self.held.add(Resource("content", blob.digest))
        self.storage.add_content(self.call, blob.digest, reference_labels(self.storage.blobs, blob) | (labels or {}))

    def _unpack_platforms(self, store: JSONObject) -> list[Platform]:
        for wanted in store["unpacks"]:
            self.storage.require_snapshotter(wanted["snapshotter"] or self.storage.daemon.snapshotter_name)
        return [platform_of(wanted.get("platform", {})) for wanted in store["unpacks"]]

    async def _unpack(self, top: Descriptor, platforms: list[Platform]) -> None:
        blobs, store = self.storage.blobs, self.storage.daemon.metadata.images
        for manifest in Selection(platforms).manifests(blobs, top) if platforms else ():
            if manifest.config.media_type not in (OCI_CONFIG, DOCKER_CONFIG):
                continue
            config = parse_config(blobs.read(manifest.config.digest), len(manifest.layers))
            if all((one.os, one.architecture) != (config.os, config.architecture) for one in platforms):
                continue
            for layer in manifest.layers:
                self.storage.blob_info(self.call, layer.digest)
            chains = chain_ids(config.diff_ids)
            async with store.lease(chains):
                await store.unpack_layers(manifest, config)
                self.storage.add_layers(self.call, manifest.config.digest, chains)

    def _save(self, store: JSONObject, target: Descriptor, *, may_be_nameless: bool = False) -> None:
        extras = list(extra_names(store["extraReferences"], target))
        if store["name"]:
            self._save_image(store["name"], target, store["labels"])
        elif not extras and not may_be_nameless:
            raise NotFoundError("no image name found")
        self._save_extras(store, target, extras)

    def _save_extras(self, store: JSONObject, target: Descriptor, names: Iterable[str]) -> None:
        """Save further names, which last as long as the main one, if there is one."""
        now = datetime.fromtimestamp(self.storage.daemon.context.clock.now(), UTC)
        tie = {f"{GC}bref.image": store["name"], f"{GC}expire": f"{now:%Y-%m-%dT%H:%M:%SZ}"}
        for name in names:
            self._save_image(name, target, store["labels"] | ({} if store["name"] in ("", name) else tie))

    def _save_image(self, name: str, target: Descriptor, labels: dict[str, str]) -> None:
        plain = Descriptor(target.media_type, target.digest, target.size, annotations=target.annotations)
        self.images.save(self.call, {"name": name, "target": plain.to_json(), "labels": labels})
        self._report("saved", name=name, desc=plain.to_json())

    # --- progress -------------------------------------------------------------------------------------------------

    def _report(self, event: str, **fields: object) -> None:
        if self.progress:
            self.progress.send("Progress", {"event": event, **fields})

    def _report_blob(self, event: str, blob: Descriptor, done: int, *parents: str) -> None:
        name = _progress_name(blob)
        self._report(event, name=name, parents=parents, progress=done, total=blob.size, desc=blob.to_json())


def _progress_name(blob: Descriptor) -> str:
    kinds = {"index": INDEX_TYPES, "manifest": MANIFEST_TYPES, "config": (OCI_CONFIG, DOCKER_CONFIG)}
    kind = next((kind for kind, types in kinds.items() if blob.media_type in types), "layer")
    return f"{kind}-{blob.digest}"


_OPERATIONS: dict[tuple[str, str], Callable[[_Job, JSONObject, JSONObject], Awaitable[None]]] = {
    ("OCIRegistry", "ImageStore"): _Job.pull,
    ("ImageStore", "OCIRegistry"): _Job.push,
    ("ImageStore", "ImageStore"): _Job.tag,
    ("ImageImportStream", "ImageStore"): _Job.import_,
    ("ImageStore", "ImageExportStream"): _Job.export,
    ("ImageImportStream", "ImageExportStream"): _Job.echo,
}

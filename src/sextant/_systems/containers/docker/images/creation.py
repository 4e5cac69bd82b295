"""``docker commit`` and ``docker import``, which each make an image with one new layer."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AsyncExitStack, aclosing, nullcontext
from pathlib import Path
from typing import NamedTuple

import orjson
from isal import isal_zlib

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_LAYER, Descriptor, oci_layer, write_manifest
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import Reference
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import ConflictError
from sextant._systems.containers.docker.files.changes import list_changes
from sextant._systems.containers.docker.files.compression import decompressed
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.changes import apply_changes
from sextant._systems.containers.docker.images.names import familiar
from sextant._systems.containers.docker.images.uploads import received
from sextant._systems.containers.docker.images.views import docker_config
from sextant._systems.containers.docker.model.config import inherit
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.times import format_time
from sextant._systems.containers.runtime.containerd.storage import uninterrupted
from sextant._systems.containers.runtime.image.store import Image

_GZIP_WINDOW = 31


class NewImage(NamedTuple):
    """What a client says about the image to make. ``changes`` are Dockerfile instructions."""

    tag: Reference | None
    changes: Sequence[str]
    comment: str
    author: str = ""


async def commit(
    catalog: Catalog,
    store: ContainerStore,
    container: Container,
    wanted: NewImage,
    config: JSONObject | None,
    *,
    pauses: bool,
) -> Image:
    """Make an image of a container. The client's ``config`` overrides the container's."""
    if container.state.status in ("dead", "removing"):
        condition = "Dead" if container.state.status == "dead" else "being removed"
        raise ConflictError(f"You cannot commit container {container.id} which is {condition}")
    await store.mount(container)  # after a restore, this decides which image it has
    own = container.config if config is None else config
    settings = inherit(apply_changes(own, wanted.changes), container.config)
    parent = catalog.node.get(container.image_id)
    document = catalog.document(parent)
    document |= {"config": settings, "container": container.id, "container_config": container.config}
    async with catalog.node.lease(), AsyncExitStack() as stack:
        async with store.paused(container) if pauses else nullcontext(), store.rootfs(container) as rootfs:
            changes = await list_changes(catalog.daemon.metadata.snapshotter, store.layer_key(container), rootfs)
            async with aclosing(store.archives.read_layer(rootfs, changes)) as pieces:
                archive = await stack.enter_async_context(received(catalog.daemon, pieces))
        layer, diff_id = await asyncio.to_thread(_store_layer, catalog.content, archive)
        command = " ".join(container.config.get("Cmd") or ())
        _add_step(document, diff_id if changes else "", wanted, catalog.daemon.now(), command)
        layers = list(catalog.node.read(parent.manifest)[0].layers)
        if changes:
            layers.append(layer)
        manifest = await asyncio.to_thread(store_manifest, catalog.content, document, layers)
        image = await catalog.add(manifest, parent=parent.id)
        if wanted.tag:
            catalog.tag(image, wanted.tag)
    store.emit(container, "commit", comment=wanted.comment, imageID=image.id, imageRef=familiar(wanted.tag or ""))
    return image


async def import_files(catalog: Catalog, body: AsyncIterator[bytes], wanted: NewImage) -> Image:
    """Make an image of the files in a tar archive."""
    host = host_platform()
    document: JSONObject = {
        "architecture": host.architecture,
        "os": host.os,
        "config": apply_changes(docker_config({}), wanted.changes),
        "rootfs": {"type": "layers", "diff_ids": []},
    }
    async with received(catalog.daemon, body) as archive, catalog.node.lease():
        layer, diff_id = await uninterrupted(asyncio.to_thread(_store_layer, catalog.content, archive))
        _add_step(document, diff_id, wanted, catalog.daemon.now())
        image = await catalog.add(await asyncio.to_thread(store_manifest, catalog.content, document, [layer]))
        if wanted.tag:
            catalog.tag(image, wanted.tag)
        catalog.emit("import", image)
    return image


def store_manifest(content: ContentStore, document: JSONObject, layers: Iterable[Descriptor]) -> str:
    """Store an image's configuration and a manifest for it, and return the manifest's digest."""
    config = orjson.dumps(document)
    content.put(config)
    return content.put(write_manifest(Descriptor.of(OCI_CONFIG, config), map(oci_layer, layers)))


def _add_step(document: JSONObject, diff_id: str, wanted: NewImage, now: int, command: str = "") -> None:
    facts = {"created": format_time(now), "author": wanted.author, "comment": wanted.comment}
    diff_ids = document["rootfs"]["diff_ids"]
    earlier = document.get("history") or [{} for _ in diff_ids]
    document.update(facts, history=[*earlier, facts | {"created_by": command, "empty_layer": not diff_id}])
    if diff_id:
        diff_ids.append(diff_id)


def _store_layer(content: ContentStore, archive: Path) -> tuple[Descriptor, str]:
    """Compress a tar archive into the content store, and return its descriptor and its diff ID."""
    plain = hashlib.sha256()
    compressor = isal_zlib.compressobj(wbits=_GZIP_WINDOW)
    with archive.open("rb") as file, content.private_ingest("layer") as writer:
        for piece in decompressed(file):
            plain.update(piece)
            writer.write(compressor.compress(piece))
        writer.write(compressor.flush())
        layer = Descriptor(f"{OCI_LAYER}+gzip", writer.digest, writer.offset)
        writer.commit(layer.digest, layer.size)
    return layer, f"sha256:{plain.hexdigest()}"

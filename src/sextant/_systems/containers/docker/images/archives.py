"""``docker load`` and ``docker save``."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from pathlib import Path

import orjson

from sextant._shared.images.oci.manifest import Descriptor, Index, write_index
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.messages import Messages, output
from sextant._systems.containers.docker.images.names import familiar, parse_name, repository_of
from sextant._systems.containers.docker.images.registries import tagged_images
from sextant._systems.containers.docker.images.uploads import received
from sextant._systems.containers.runtime.containerd.export import docker_entries, write_layout
from sextant._systems.containers.runtime.containerd.image_tree import Selection, manifest_for, read_document
from sextant._systems.containers.runtime.containerd.storage import uninterrupted
from sextant._systems.containers.runtime.image.archive import import_index, name_annotations
from sextant._systems.containers.runtime.image.store import Image


async def load(catalog: Catalog, body: AsyncIterator[bytes]) -> Messages:
    """Add the images in an archive of Docker's or an OCI layout. If one of them is damaged, none is added."""
    lines = []
    async with received(catalog.daemon, body) as archive, catalog.node.lease():
        found = await uninterrupted(asyncio.to_thread(_read, catalog, archive))
        for manifest in found:
            await catalog.node.unpack(catalog.node.describe(manifest))
        for manifest, tags in found.items():
            image = catalog.add_names(manifest, tags)
            catalog.emit("load", image)
            lines += [f"Loaded image: {familiar(tag)}" for tag in tags] or [f"Loaded image ID: {image.id}"]
    for line in lines:
        yield output(line)


def _read(catalog: Catalog, archive: Path) -> dict[str, list[str]]:
    """Store an archive's blobs, and return the tags of each manifest. Digests that it claims are not believed."""
    try:
        index = read_document(catalog.content, import_index(archive, catalog.content, prefers_docker=True))
    except (KeyError, TypeError, orjson.JSONDecodeError) as error:
        raise InvalidParameterError(f"invalid manifest.json in the archive: {error}") from error
    if not (isinstance(index, Index) and index.manifests):
        raise InvalidParameterError("the archive lists no image")
    found: dict[str, list[str]] = {}
    for entry in index.without_referrers():
        tags = found.setdefault(manifest_for(catalog.content, entry, host_platform()).digest, [])
        names = (entry.annotations.get(key, "").partition("@")[0] for key in name_annotations(""))
        if name := next((name for name in names if name != repository_of(name)), ""):
            tags.append(str(parse_name(name)))
    return found


def select(catalog: Catalog, texts: Iterable[str]) -> dict[str, Image]:
    """Return the images to save by their tags, or else their IDs. A repository stands for all of its tags."""
    selected = {}
    for text in texts:
        reference = parse_name(text)
        tagged = tagged_images(catalog, replace(reference, tag="")) if text == repository_of(text) else {}
        selected.update({str(name): image for name, image in tagged.items()})
        if not tagged:
            image = catalog.get(text)
            selected[str(reference) if str(reference) in image.tags else image.id] = image
    return selected


async def save(catalog: Catalog, images: dict[str, Image]) -> AsyncIterator[bytes]:
    targets, sizes, entries = {}, {}, []
    for name, image in images.items():
        manifest, _ = catalog.node.read(image.manifest)
        target = targets[name] = Descriptor.of(manifest.media_type, catalog.content.read(image.manifest))
        sizes.update({blob.digest: blob.size for blob in (target, manifest.config, *manifest.layers)})
        entries.append(target if name == image.id else replace(target, annotations=name_annotations(name)))
    listing = docker_entries(catalog.content, targets, [Selection()])
    documents = {"index.json": write_index(entries), "manifest.json": orjson.dumps(listing)}
    async with catalog.node.lease(sizes):
        for image in {image.id: image for image in images.values()}.values():
            catalog.emit("save", image)
        pieces = filter(None, write_layout(catalog.content, sizes, documents))
        while piece := await asyncio.to_thread(lambda: next(pieces, b"")):
            yield piece

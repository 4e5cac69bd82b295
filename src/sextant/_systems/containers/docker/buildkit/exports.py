"""Brings a build's image to the node, whole or not at all.

BuildKit's exporter names an image first, and fetches the missing layers of its base afterwards. If it were given the
client's names, a build that is killed meanwhile would move them to half an image. So it gets a staged name, which the
runtime shows neither to pods nor to Docker's clients. After the build, the engine unpacks the image and names it.

The exporter ``moby``, which buildx asks for and only dockerd has, lists the image for Docker's clients. The exporter
``image`` only puts it on the node. A push is done by a second exporter, which has the client's names.
The exporter ``sextant-blobs`` names nothing, and hard-links the image's blobs into the client's ``folder``. Such
a build is left out of BuildKit's history, whose records take longer to write than a short build takes to run.
"""

import asyncio
import hashlib
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.images.building.cache import link_or_copy
from sextant._shared.images.errors import CodedError
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import Reference
from sextant._systems.containers.docker.buildkit.protocol import MESSAGES, Message, encode, read_map, write_map
from sextant._systems.containers.docker.buildkit.runtime import Runtime
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.names import parse_name, parse_tag, require_host_platform
from sextant._systems.containers.runtime.containerd.image_tree import manifest_for
from sextant._systems.containers.runtime.containerd.protocol import STAGED_IMAGE_PREFIX
from sextant._systems.containers.runtime.image.store import Image

DIGEST = "containerimage.digest"
IMAGE_ID = "containerimage.config.digest"
_TRUE = ("", "1", "t", "T", "true", "TRUE", "True")
_OF_THE_STORE = ("name", "push", "push-by-digest", "unpack", "name-canonical", "dangling-name-prefix")
"""The attributes that say where an image goes. All others say what it is, such as its compression."""


@dataclass(frozen=True, slots=True)
class Export:
    """An image that a build is to leave on the node."""

    staged_name: str
    names: list[Reference]
    is_for_docker: bool
    is_pushed: bool
    folder: Path | None = None
    """Where its blobs go instead."""


def stage_exports(request: Message) -> list[Export]:
    """Rewrite the exporters of a ``SolveRequest``, and return the images that they will stage.

    Raises:
        InvalidParameterError: a name is invalid, or the node cannot keep the image as it is asked for.

    """
    if request.old_exporter and not request.exporters:
        request.exporters.add(type=request.old_exporter, attributes=request.old_exporter_attributes)
    request.ClearField("old_exporter")  # clients repeat their first exporter there, for old daemons
    request.ClearField("old_exporter_attributes")
    exports = []
    for number, exporter in enumerate(list(request.exporters)):
        attributes = read_map(exporter.attributes)
        is_for_docker = exporter.type == "moby"
        is_stored = exporter.type == "image" and attributes.get("name") and attributes.get("store", "") in _TRUE
        folder = _pop_folder(attributes) if exporter.type == "sextant-blobs" else None
        if not (is_for_docker or is_stored or folder):
            continue
        names = list(dict.fromkeys(map(_parse_tag, filter(None, attributes.get("name", "").split(",")))))
        is_pushed = attributes.get("push") in _TRUE
        export = Export(f"{_staged_prefix(request.ref)}{number}", names, is_for_docker, is_pushed, folder)
        exports.append(export)
        request.is_internal |= folder is not None
        exporter.type = "image"
        kept = {key: value for key, value in attributes.items() if key not in _OF_THE_STORE}
        write_map(exporter.attributes, kept | {"name": export.staged_name, "store": "true"})
        if is_pushed:
            write_map(request.exporters.add(type="image").attributes, attributes | {"store": "false"})
    if exports and len(exports) == len(request.exporters):
        _fit_to_the_node(request)
    return exports


def _pop_folder(attributes: dict[str, str]) -> Path:
    folder = Path(attributes.pop("folder", ""))
    if not folder.is_absolute() or not folder.is_dir():
        raise InvalidParameterError(f"the exporter sextant-blobs needs a folder that the node can see, not {folder}")
    return folder


def _parse_tag(name: str) -> Reference:
    if parse_name(name).digest:
        raise InvalidParameterError("build tag cannot contain a digest")
    return parse_tag(name)


def _staged_prefix(ref: str) -> str:
    return f"{STAGED_IMAGE_PREFIX}{hashlib.sha256(ref.encode()).hexdigest()[:32]}-"


def _fit_to_the_node(request: Message) -> None:
    """Refuse what would be lost in a build whose only result is on the node, and skip the default provenance."""
    options = read_map(request.options)
    for platform in options.get("platform", "").split(","):
        require_host_platform(platform)
    for key in [key for key in options if key.startswith("attest:")]:
        if not {"inline-only=true", "disabled=true"}.intersection(options.pop(key).split(",")):
            raise InvalidParameterError(
                f"the node keeps no attestations, such as {key.removeprefix('attest:')}: "
                "add --push or --output type=oci"
            )
    write_map(request.options, options)


async def complete(catalog: Catalog, runtime: Runtime, exports: list[Export], response: Message) -> None:
    """Add the staged images of a successful build to the node, and name them in its ``SolveResponse``."""
    results = read_map(response.results)
    for export in exports:
        if export.folder:
            image = LocalImage(catalog.content, await runtime.image_target(export.staged_name))
            await asyncio.to_thread(_link_blobs, image, export.folder)
            continue
        added = await _add(catalog, runtime, export, results.get(DIGEST, ""))
        results["image.name"] = ",".join(map(str, export.names))
        if added is not None:
            results[IMAGE_ID] = added.id
        if added is not None and export.is_for_docker and not any(other.is_pushed for other in exports):
            results[DIGEST] = added.id  # buildx and Compose take this for the ID, as with Docker's containerd store
    write_map(response.results, results)


def _link_blobs(image: LocalImage, folder: Path) -> None:
    """Link the manifest last, so that it is only there if the image is whole. The staged name keeps the blobs."""
    for part in image.parts():
        blob = image.content.path(part.digest)
        if not (folder / blob.name).exists():
            link_or_copy(blob, folder / blob.name)


async def _add(catalog: Catalog, runtime: Runtime, export: Export, pushed_digest: str) -> Image | None:
    """Return the node's new image, or None if the build has pushed only images for other platforms."""
    target = await runtime.image_target(export.staged_name)
    async with catalog.node.lease():
        try:
            manifest = manifest_for(catalog.content, target, host_platform(), catalog.node.foreign).digest
            catalog.node.check_platform(catalog.node.read(manifest)[1])
        except CodedError:
            if export.is_pushed:
                return None
            raise
        digests = [str(name.with_digest(pushed_digest)) for name in export.names if export.is_pushed]
        if not export.is_for_docker:
            await catalog.node.unpack(catalog.node.describe(manifest))
            return catalog.node.add(manifest, [*map(str, export.names), *digests])
        image = await catalog.add(manifest, [*map(str, export.names), *digests])
        for name in export.names:
            catalog.tag(image, name)
        return image


def with_final_names(status: bytes, exports: list[Export]) -> bytes:
    """Return an encoded ``StatusResponse`` in which the progress names the images as the client does."""
    if STAGED_IMAGE_PREFIX.encode() not in status:
        return status
    response = MESSAGES["StatusResponse"].FromString(status)
    for entry in response.statuses:
        for export in exports:
            entry.id = entry.id.replace(export.staged_name, ", ".join(map(str, export.names)) or "<none>")
    return encode(response)

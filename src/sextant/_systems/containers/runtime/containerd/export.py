"""Writes images as an OCI layout in a tar archive, with a ``manifest.json`` for ``docker load``."""

import tarfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

import orjson

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import Descriptor, parse_descriptor, write_index
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import is_digest
from sextant._systems.containers.runtime.containerd.image_tree import Selection, is_distributable
from sextant._systems.containers.runtime.containerd.protocol import Call
from sextant._systems.containers.runtime.containerd.storage import Storage
from sextant._systems.containers.runtime.errors import NotFoundError
from sextant._systems.containers.runtime.image.archive import name_annotations
from sextant._systems.containers.runtime.unpack.stream import read_pieces


def export(storage: Storage, call: Call, images: Sequence[JSONMapping], options: JSONMapping) -> Iterator[bytes]:
    """Yield the archive in pieces. Missing content fails before the first. ``options`` is an ImageExportStream."""
    preferred = Selection(Selection.of(options).platforms or [host_platform()])
    wanted = Selection() if options["allPlatforms"] else preferred
    targets = {image["name"]: parse_descriptor(image["target"], "target") for image in images}
    sizes = {
        blob.digest: storage.blob_info(call, blob.digest)["size"]
        for target in targets.values()
        for _, blob in wanted.walk(storage.blobs, target)
        if is_distributable(blob) or not options["skipNonDistributable"]
    }
    entries = [_index_entry(name, one, storage.blob_info(call, one.digest)["labels"]) for name, one in targets.items()]
    documents = {"index.json": write_index(entries)}
    docker = docker_entries(storage.blobs, targets, [preferred, wanted])
    if not options["skipCompatibilityManifest"]:
        documents["manifest.json"] = orjson.dumps(docker)
    yield from write_layout(storage.blobs, sizes, documents)


def write_layout(blobs: ContentStore, sizes: dict[str, int], documents: dict[str, bytes]) -> Iterator[bytes]:
    """Yield the pieces of an archive with the blobs that ``sizes`` names, and with ``documents`` at its top."""
    documents = documents | {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}
    for directory in map(tarfile.TarInfo, ("blobs", "blobs/sha256")):
        directory.type, directory.mode = tarfile.DIRTYPE, 0o755
        yield directory.tobuf()
    for digest, size in sorted(sizes.items()):
        yield from _file(_path(digest), size, read_pieces(blobs.path(digest)))
    for name, data in sorted(documents.items()):
        yield from _file(name, len(data), [data])
    yield bytes(2 * tarfile.BLOCKSIZE)


def _index_entry(name: str, target: Descriptor, labels: dict[str, str]) -> Descriptor:
    sources = {key: value for key, value in labels.items() if key.startswith("containerd.io/distribution.source.")}
    return replace(target, annotations=target.annotations | sources | name_annotations(name))


def docker_entries(blobs: ContentStore, targets: dict[str, Descriptor], choices: list[Selection]) -> list[JSONObject]:
    entries: dict[str, JSONObject] = {}
    for name, target in targets.items():
        manifest = next((one for choice in choices for one in choice.manifests(blobs, target)), None)
        if manifest is None:
            raise NotFoundError(f"image {quote(name)}: no manifest found for platform")
        config, layers = _path(manifest.config.digest), [_path(layer.digest) for layer in manifest.layers]
        entry = entries.setdefault(config, {"Config": config, "RepoTags": [], "Layers": layers})
        if "@" not in name and not is_digest(name):
            entry["RepoTags"].append(name.removeprefix("docker.io/library/").removeprefix("docker.io/"))
    return list(entries.values())


def _path(digest: str) -> str:
    return "blobs/" + digest.replace(":", "/")


def _file(name: str, size: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    entry = tarfile.TarInfo(name)
    entry.size = size
    yield entry.tobuf()
    yield from pieces
    yield bytes(-size % tarfile.BLOCKSIZE)

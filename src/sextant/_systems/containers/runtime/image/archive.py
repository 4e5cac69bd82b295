"""Importing images from archives: an OCI layout tar, or what ``docker save`` writes; either may be compressed."""

import hashlib
import posixpath
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.tar.entries import REGULAR, SYMLINK, Entry, TarError
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import (
    DOCKER_CONFIG,
    DOCKER_LAYER,
    DOCKER_MANIFEST,
    INDEX_TYPES,
    MAX_MANIFEST_BYTES,
    OCI_INDEX,
    Descriptor,
    Index,
    Manifest,
    digest_of,
    load_object,
    parse_manifest,
    write_index,
)
from sextant._shared.images.oci.platform import MAX_NESTING, Platform, select
from sextant._shared.images.oci.reference import is_digest, parse_reference
from sextant._systems.containers.runtime.errors import ImageError, InvalidArgumentError
from sextant._systems.containers.runtime.unpack.stream import decompress, read_pieces

_NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
_BLOBS = "blobs/sha256/"


@dataclass(slots=True)
class _Contents:
    documents: dict[str, bytes] = field(default_factory=dict)
    files: dict[str, Path] = field(default_factory=dict)
    links: dict[str, str] = field(default_factory=dict)


def import_archive(archive: Path, content: ContentStore, host: Platform, name: str = "") -> list[tuple[str, list[str]]]:
    """Import an image archive into the content store.

    Return the manifest digest and references of each image that can run on the platform ``host``. ``name`` is given to
    an image that has no name in the archive.
    """
    staging = Path(tempfile.mkdtemp(dir=content.ingests, prefix="archive-"))
    try:
        contents = _read(archive, content, staging)
        if "index.json" in contents.documents:
            found = _layout_images(contents.documents["index.json"], content, host, name, archive)
            return _with_docker_names(list(found), contents, content)
        if "manifest.json" in contents.documents:
            return list(_docker_images(contents, content, name))
    finally:
        remove_tree(staging)
    raise InvalidArgumentError(f"{archive}: neither an OCI layout (index.json) nor a docker archive (manifest.json)")


def import_index(archive: Path, content: ContentStore, *, prefers_docker: bool = False) -> Descriptor:
    """Import an archive's blobs, and return its index. One is made for a Docker archive, with the names annotated.

    Files are staged beside the archive, and the caller removes that directory. With ``prefers_docker``, an archive
    that has both formats is read as Docker's.
    """
    try:
        contents = _read(archive, content, archive.parent)
    except InvalidArgumentError as problem:  # the path of a temporary file would tell its sender nothing
        raise InvalidArgumentError(str(problem).replace(str(archive), "the file")) from problem
    if "index.json" in contents.documents and not (prefers_docker and "manifest.json" in contents.documents):
        index = contents.documents["index.json"]
    elif "manifest.json" in contents.documents:
        index = write_index(_docker_descriptors(contents, content))
    else:
        raise InvalidArgumentError("unrecognized image format: the archive has neither index.json nor manifest.json")
    return Descriptor(OCI_INDEX, content.put(index), len(index))


def name_annotations(name: str) -> dict[str, str]:
    """Return the annotations that name an image in an OCI layout: its whole name, and its tag."""
    tag = name.partition("@")[0].rpartition("/")[2].partition(":")[2]
    return dict(zip(_NAME_ANNOTATIONS, (name, tag or name), strict=True))


def _docker_descriptors(contents: _Contents, content: ContentStore) -> Iterator[Descriptor]:
    for digest, names in _docker_images(contents, content, ""):
        tags = [name_annotations(str(parse_reference(name))) for name in names if "@" not in name]
        manifest = _with_compressed_types(content.read(digest), content)
        content.put(manifest)
        for annotations in tags or [{}]:
            yield Descriptor.of(DOCKER_MANIFEST, manifest, annotations)


def _with_compressed_types(manifest: bytes, content: ContentStore) -> bytes:
    """Mark the gzipped layers as such. The runtime looks at their bytes, but whoever gets them by a push may not."""
    document = orjson.loads(manifest)
    for layer in document["layers"]:
        with content.path(layer["digest"]).open("rb") as file:
            if file.read(2) == b"\x1f\x8b":
                layer["mediaType"] += ".gzip"
    return orjson.dumps(document)


def _read(archive: Path, content: ContentStore, staging: Path) -> _Contents:
    contents = _Contents()
    try:
        reader = TarReader(ByteSource(decompress(read_pieces(archive))))
    except OSError as problem:
        raise InvalidArgumentError(f"{archive}: {problem.strerror}") from problem
    for entry in _entries(reader, archive):
        name = posixpath.normpath(entry.name)
        if entry.kind == SYMLINK:
            contents.links[name] = posixpath.normpath(posixpath.join(posixpath.dirname(name), entry.link))
        elif entry.kind != REGULAR:
            continue
        elif name.startswith(_BLOBS):
            _ingest(name, entry.size, reader, content)
        elif "/" not in name and name in ("index.json", "manifest.json", "oci-layout"):
            if entry.size > MAX_MANIFEST_BYTES:
                raise ImageError(f"{archive}: {name} has {entry.size} bytes")
            contents.documents[name] = b"".join(_data(reader))
        else:
            path = staging / str(len(contents.files))
            with path.open("wb") as file:
                for piece in _data(reader):
                    file.write(piece)
            contents.files[name] = path
    return contents


def _entries(reader: TarReader, archive: Path) -> Iterator[Entry]:
    """Yield the archive's entries, with a clear error if the file is not an archive."""
    is_first = True
    try:
        for entry in reader:
            is_first = False
            yield entry
    except (ImageError, TarError) as problem:
        if not is_first:
            raise ImageError(f"{archive}: {problem}") from problem
        raise InvalidArgumentError(
            f"{archive} is no image archive: want an OCI layout as tar, or what 'docker save' writes"
        ) from problem


def _data(reader: TarReader) -> Iterator[memoryview]:
    try:
        while piece := reader.read_data():
            yield piece
    except TarError as problem:
        raise ImageError(f"archive: {problem}") from problem


def _ingest(name: str, size: int, reader: TarReader, content: ContentStore) -> None:
    digest = "sha256:" + name.removeprefix(_BLOBS)
    if not is_digest(digest):
        raise ImageError(f"archive: {name!r} is not named by a digest")
    if content.restore(digest, size):
        return
    with content.private_ingest(digest) as writer:
        for piece in _data(reader):
            writer.write(bytes(piece))
        writer.commit(digest, size)


def _layout_images(
    index: bytes, content: ContentStore, host: Platform, name: str, archive: Path
) -> Iterator[tuple[str, list[str]]]:
    top = parse_manifest(index)
    if not isinstance(top, Index):
        raise ImageError(f"{archive}: index.json is not an index")
    for entry in top.without_referrers():
        target = _descend(entry, content, host)
        names = [name] if name else [_annotated_name(entry, archive)]
        repository = parse_reference(names[0]).repository
        yield target.digest, [*names, f"{repository}@{entry.digest}"]


def _with_docker_names(
    images: list[tuple[str, list[str]]], contents: _Contents, content: ContentStore
) -> list[tuple[str, list[str]]]:
    """Add the tags from Docker's ``manifest.json``, since the OCI index may hold only one name per image."""
    if "manifest.json" not in contents.documents:
        return images
    tags: dict[str, list[str]] = {}
    for entry in _docker_entries(contents):
        digest = "sha256:" + str(entry.get("Config") or "").removeprefix(_BLOBS).removesuffix(".json")
        tags.setdefault(digest, []).extend(str(tag) for tag in entry.get("RepoTags") or [])
    result = []
    for manifest, names in images:
        document = parse_manifest(content.read(manifest))
        config = document.config.digest if isinstance(document, Manifest) else ""
        result.append((manifest, list(dict.fromkeys([*names, *tags.get(config, ())]))))
    return result


def _docker_entries(contents: _Contents) -> list[dict[str, Any]]:
    entries = orjson.loads(contents.documents["manifest.json"])
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise ImageError("archive: manifest.json must be a list of objects")
    return entries


def _descend(entry: Descriptor, content: ContentStore, host: Platform) -> Descriptor:
    for _ in range(MAX_NESTING):
        if entry.media_type not in INDEX_TYPES:
            return entry
        document = parse_manifest(content.read(entry.digest), entry.media_type)
        if isinstance(document, Manifest):
            return entry
        entry = select(document.manifests, host)
    raise ImageError("archive: indexes are nested too deeply")


def _annotated_name(entry: Descriptor, archive: Path) -> str:
    for key in _NAME_ANNOTATIONS:
        value = entry.annotations.get(key, "")
        if value and ("/" in value or ":" in value):
            return value
    tag = entry.annotations.get("org.opencontainers.image.ref.name") or "latest"
    return f"localhost/{archive.name.partition('.')[0].lower()}:{tag}"


def _docker_images(contents: _Contents, content: ContentStore, name: str) -> Iterator[tuple[str, list[str]]]:
    for entry in _docker_entries(contents):
        config = _blob(contents, content, entry["Config"], DOCKER_CONFIG)
        load_object(content.read(config.digest), "image config")
        layers = [_blob(contents, content, layer, DOCKER_LAYER).to_json() for layer in entry["Layers"]]
        manifest = orjson.dumps(
            {"schemaVersion": 2, "mediaType": DOCKER_MANIFEST, "config": config.to_json(), "layers": layers}
        )
        digest = content.put(manifest)
        names = [name] if name else [str(tag) for tag in entry.get("RepoTags") or []]
        yield digest, [*names, *(f"{parse_reference(n).repository}@{digest}" for n in names)]


def _blob(contents: _Contents, content: ContentStore, name: Any, media_type: str) -> Descriptor:
    path = posixpath.normpath(str(name))
    path = contents.links.get(path, path)
    if path.startswith(_BLOBS):
        digest = "sha256:" + path.removeprefix(_BLOBS)
        if content.has(digest):
            return Descriptor(media_type, digest, content.path(digest).stat().st_size)
    if path not in contents.files:
        raise ImageError(f"archive: manifest.json names {name!r}, which is not in the archive")
    staged = contents.files[path]
    digest, size = _digest_file(staged)
    if not content.restore(digest, size):
        with content.private_ingest(digest) as writer:
            for piece in read_pieces(staged):
                writer.write(piece)
            writer.commit(digest, size)
    return Descriptor(media_type, digest, size)


def _digest_file(path: Path) -> tuple[str, int]:
    if path.stat().st_size <= MAX_MANIFEST_BYTES:
        data = path.read_bytes()
        return digest_of(data), len(data)
    digest = hashlib.sha256()
    size = 0
    for piece in read_pieces(path):
        digest.update(piece)
        size += len(piece)
    return "sha256:" + digest.hexdigest(), size

"""Images in a local content store, loaded from and saved to archives and registries."""

import asyncio
import hashlib
import io
import posixpath
import shutil
import tarfile
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any

import msgspec
import zstandard
from isal import igzip

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.documents import decode
from sextant._shared.images.oci.manifest import (
    INDEX_TYPES,
    MANIFEST_TYPES,
    MAX_MANIFEST_BYTES,
    OCI_CONFIG,
    OCI_INDEX,
    OCI_LAYER,
    OCI_MANIFEST,
    Descriptor,
    ImageConfig,
    Index,
    Manifest,
    parse_config,
    parse_manifest,
    write_index,
    write_manifest,
)
from sextant._shared.images.oci.platform import Platform, host_platform, select
from sextant._shared.images.remote.repository import Repository

_NAMES = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
type _Open = Callable[[str], IO[bytes]]


@dataclass(frozen=True, slots=True)
class LocalImage:
    """An image whose root manifest or index (``top``) and all referenced blobs are in ``content``."""

    content: ContentStore
    top: Descriptor

    def manifest(self, platform: Platform) -> Manifest:
        found = parse_manifest(self.content.read(self.top.digest), self.top.media_type)
        return (
            found
            if isinstance(found, Manifest)
            else replace(self, top=select(found.manifests, platform)).manifest(platform)
        )

    def config(self) -> ImageConfig:
        """Return the configuration of the image for this machine's platform."""
        manifest = self.manifest(host_platform())
        return parse_config(self.content.read(manifest.config.digest), len(manifest.layers))

    def parts(self) -> list[Descriptor]:
        """Return each blob and manifest once, children before the manifests that reference them."""
        return list(_walk(self.top, self.content, lambda _: None, set()))

    async def push(self, repository: Repository) -> None:
        if repository.reference.digest not in ("", self.top.digest):
            raise ImageError(f"the image is {self.top.digest}, so it cannot be pushed as {repository.reference}")
        for part in self.parts():
            if part.media_type in (*INDEX_TYPES, *MANIFEST_TYPES):
                tag = repository.reference.tag if part is self.top else ""
                await repository.put_manifest(part.media_type, self.content.read(part.digest), tag)
            else:
                with self.content.path(part.digest).open("rb") as file:
                    await repository.put_blob(part, file)

    def save(self, target: Path, name: str, omit: Container[str] = (), *, aliases: Iterable[str] = ()) -> None:
        """Save the image as an OCI layout archive, under ``name`` and its ``aliases``.

        The blobs in ``omit``, which the receiver already has, are left out.
        """
        names = dict.fromkeys([name, *aliases])
        index = write_index([replace(self.top, annotations=dict.fromkeys(_NAMES, one)) for one in names])
        with tarfile.open(target, "w") as archive:

            def add(path: str, size: int, source: IO[bytes]) -> None:
                info = tarfile.TarInfo(path)
                info.size = size
                archive.addfile(info, source)

            for path, data in {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}', "index.json": index}.items():
                add(path, len(data), io.BytesIO(data))
            for part in self.parts():
                if part.digest not in omit:
                    with self.content.path(part.digest).open("rb") as file:
                        add(_blob_path(part), part.size, file)


async def pull_image(repository: Repository, content: ContentStore, platform: Platform) -> LocalImage:
    """Fetch the repository's image for one platform."""
    top, data, manifest = await _platform_manifest(repository, platform)
    for blob in (manifest.config, *manifest.layers):
        await repository.download(blob, content)
    await asyncio.to_thread(content.put, data)
    return LocalImage(content, top)


async def fetch_process(repository: Repository, platform: Platform) -> JSONObject:
    """Fetch a remote image's ``Entrypoint``, ``Cmd`` and other process defaults, without pulling its layers."""
    _, _, manifest = await _platform_manifest(repository, platform)
    if manifest.config.size > MAX_MANIFEST_BYTES:
        raise ImageError(f"the config of {repository.reference} has more than {MAX_MANIFEST_BYTES} bytes")
    return parse_config(await repository.blob(manifest.config), len(manifest.layers)).process


async def _platform_manifest(repository: Repository, platform: Platform) -> tuple[Descriptor, bytes, Manifest]:
    top, data = await repository.manifest(repository.reference.target)
    return await repository.platform_manifest(top, data, platform)


def load_image(source: Path, content: ContentStore) -> LocalImage:
    """Load the single image in an OCI layout (directory or archive) or a ``docker save`` archive into ``content``."""
    try:
        if source.is_dir():
            return _load_layout(lambda name: (source / name).open("rb"), content)
        with tarfile.open(source) as archive:
            return _load_archive(archive, content)
    except (tarfile.TarError, EOFError, KeyError) as problem:
        raise ImageError(f"{source}: not a whole tar archive") from problem
    except (ImageError, FileNotFoundError) as problem:
        raise ImageError(f"{source}: {problem}") from problem


@contextmanager
def open_layer(blob: Path) -> Iterator[tarfile.TarFile]:
    """Open a layer, plain or compressed by gzip or zstd, for one pass over its members."""
    with blob.open("rb") as file:
        plain: Any = file
        if file.peek(4).startswith(zstandard.FRAME_HEADER):
            plain = zstandard.ZstdDecompressor().stream_reader(file, read_across_frames=True)
        elif file.peek(2).startswith(b"\x1f\x8b"):
            plain = igzip.GzipFile(fileobj=file)  # type: ignore[no-untyped-call]
        with tarfile.open(fileobj=plain, mode="r|") as archive:
            yield archive


def store_file(content: ContentStore, file: IO[bytes], media_type: str) -> Descriptor:
    """Hash a seekable file, add it to the content store, and return its descriptor."""
    file.seek(0)
    digest = hashlib.sha256()
    while piece := file.read(1 << 20):
        digest.update(piece)
    found = Descriptor(media_type, f"sha256:{digest.hexdigest()}", file.tell())
    file.seek(0)
    _store(content, file, found)
    return found


def _store(content: ContentStore, file: IO[bytes], expected: Descriptor) -> None:
    with content.ingest(expected.digest) as writer:
        writer.restart()
        shutil.copyfileobj(file, writer, 1 << 20)
        writer.commit(expected.digest, expected.size)


def _load_archive(archive: tarfile.TarFile, content: ContentStore) -> LocalImage:
    members = {posixpath.normpath(member.name): member for member in archive}

    def member(name: str) -> IO[bytes]:
        if name not in members or (file := archive.extractfile(members[name])) is None:
            raise FileNotFoundError(f"it has no file {name}")
        return file

    return (_load_layout if "index.json" in members else _load_docker)(member, content)


def _load_layout(open_file: _Open, content: ContentStore) -> LocalImage:
    def take(part: Descriptor) -> None:
        with open_file(_blob_path(part)) as blob:
            _store(content, blob, part)

    with open_file("index.json") as file:
        index = parse_manifest(file.read(MAX_MANIFEST_BYTES + 1))
    images = index.without_referrers() if isinstance(index, Index) else []
    if len({manifest.digest for manifest in images}) != 1:
        raise ImageError("index.json must list exactly one image")
    top = _take_present(images[0], content, take)
    return LocalImage(content, Descriptor(top.media_type, top.digest, top.size))


def _take_present(top: Descriptor, content: ContentStore, take: Callable[[Descriptor], None]) -> Descriptor:
    """Take an image's blobs, and return ``top``, or what replaces it if the archive has only some of its platforms.

    ``docker save`` writes the whole index, but only the blobs that were pulled.
    """
    take(top)
    index = parse_manifest(content.read(top.digest), top.media_type) if top.media_type in INDEX_TYPES else None
    if not isinstance(index, Index):
        return list(_walk(top, content, take, set()))[-1]
    present = []
    missing = []
    taken: set[str] = set()
    for manifest in index.manifests:
        try:
            taken |= {part.digest for part in _walk(manifest, content, take, set(taken))}
            present.append(manifest)
        except FileNotFoundError as problem:
            missing.append(problem)
    if not missing:
        return top
    images = [one for one in present if one.platform.get("os") != "unknown"]  # not attestations
    if not images:
        raise missing[0]
    platforms = ", ".join(str(one.platform.get("architecture") or one.digest) for one in images)
    report_warning(f"the archive has only {platforms} of its index, so the image gets another digest")
    if len(images) == 1:
        return images[0]
    return store_file(content, io.BytesIO(write_index(images)), OCI_INDEX)


class _Saved(msgspec.Struct, rename="pascal"):
    config: str
    layers: list[str]


def _load_docker(open_file: _Open, content: ContentStore) -> LocalImage:
    (saved,) = decode(open_file("manifest.json").read(MAX_MANIFEST_BYTES), tuple[_Saved], "manifest.json")
    layers = [
        store_file(content, file, OCI_LAYER + ("+gzip" if file.read(2) == b"\x1f\x8b" else ""))
        for file in map(open_file, saved.layers)
    ]
    manifest = write_manifest(store_file(content, open_file(saved.config), OCI_CONFIG), layers)
    return LocalImage(content, store_file(content, io.BytesIO(manifest), OCI_MANIFEST))


def _walk(
    part: Descriptor, content: ContentStore, fetch: Callable[[Descriptor], None], seen: set[str]
) -> Iterator[Descriptor]:
    if part.digest in seen:
        return
    seen.add(part.digest)
    fetch(part)
    if part.media_type in (*INDEX_TYPES, *MANIFEST_TYPES):
        found = parse_manifest(content.read(part.digest), part.media_type)
        for child in found.manifests if isinstance(found, Index) else (found.config, *found.layers):
            yield from _walk(child, content, fetch, seen)
    yield part


def _blob_path(part: Descriptor) -> str:
    return f"blobs/{part.digest.replace(':', '/')}"

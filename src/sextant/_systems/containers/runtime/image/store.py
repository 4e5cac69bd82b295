"""The image store: tags and digests of pulled and imported images, unpacked on demand.

Promises: an image is listed only when all its content is verified and durable; all its references resolve to the same
id.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.records import from_record
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import ImageConfig, Manifest, chain_ids, parse_config, parse_manifest
from sextant._shared.images.oci.platform import Platform, check_config
from sextant._shared.images.oci.reference import is_digest, parse_reference
from sextant._systems.containers.runtime.errors import (
    FailedPreconditionError,
    ImageError,
    InvalidArgumentError,
    NotFoundError,
)
from sextant._systems.containers.runtime.image.differ import Differ, Download
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks
from sextant._systems.containers.runtime.system.records import RecordStore

logger = logging.getLogger("sextant.runtime.images")


@dataclass(slots=True)
class Image:
    """A local image record. ``id`` is its config's digest; ``tags`` and ``digests`` are normalised full references."""

    id: str
    manifest: str
    size: int
    user: str
    chain_id: str
    tags: list[str] = field(default_factory=list)
    digests: list[str] = field(default_factory=list)
    pinned: bool = False

    def to_record(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in self.__slots__}

    def to_cri(self) -> dict[str, Any]:
        """Render as the CRI ``Image`` message."""
        name = (self.user or "").partition(":")[0]
        document: dict[str, Any] = {
            "id": self.id,
            "repoTags": self.tags,
            "repoDigests": self.digests,
            "size": self.size,
            "spec": {"image": self.id},
            "pinned": self.pinned,
        }
        if name.isdigit() or not name:
            document["uid"] = {"value": int(name or 0)}
        else:
            document["username"] = name
        return document


class ImageStore:
    """The local images, looked up by id or reference.

    ``foreign`` lists extra platforms that runtime handlers support.
    """

    def __init__(
        self,
        records: RecordStore,
        content: ContentStore,
        snapshotter: Snapshotter,
        host: Platform,
        differ: Differ | None = None,
        foreign: Sequence[Platform] = (),
    ) -> None:
        self._records = records
        self._content = content
        self._snapshotter = snapshotter
        self._host = host
        self._locks = KeyedLocks()
        self.foreign = foreign
        self._leases: list[frozenset[str] | None] = []
        self._differ = differ or Differ()
        self._images = self._load()
        self.unpacking: list[str] = []
        """The digests of the layers that are being unpacked, or wait for a worker or for the layer below."""
        self.claims = records.directory / "claims"
        """Has a record for each image of Docker's clients. See docs/format/docker.md."""
        self.on_change: Callable[[], None] = lambda: None
        """Called after an image was added, named, pinned or removed."""
        self.held_elsewhere: Callable[[], set[str]] = set
        """Returns more digests and snapshot keys that ``collect`` must keep."""

    def _load(self) -> dict[str, Image]:
        return {key: from_record(Image, document) for key, document in self._records.load()}

    def all(self) -> list[Image]:
        return list(self._images.values())

    def find(self, reference: str) -> Image | None:
        """Look up an image by id (or a prefix of at least 12 hex digits), digest, tag, or ``name@digest``."""
        bare = reference.removeprefix("sha256:")
        if len(bare) >= 12 and all(c in "0123456789abcdef" for c in bare):
            matches = [image for image in self.all() if image.id.startswith(f"sha256:{bare}")]
            if len(matches) == 1:
                return matches[0]
        if is_digest(reference):
            return next((image for image in self.all() if image.manifest == reference), None)
        try:
            name = str(parse_reference(reference))
        except InvalidArgumentError:
            return None
        return next((image for image in self.all() if name in image.tags or name in image.digests), None)

    def get(self, reference: str) -> Image:
        image = self.find(reference)
        if image is None:
            raise NotFoundError(f"image {reference!r} not found")
        return image

    def config(self, image: Image) -> ImageConfig:
        _, config = self.read(image.manifest)
        return config

    def read(self, manifest_digest: str) -> tuple[Manifest, ImageConfig]:
        manifest = parse_manifest(self._content.read(manifest_digest))
        if not isinstance(manifest, Manifest):
            raise ImageError(f"image {manifest_digest}: is an index, not a manifest")
        return manifest, parse_config(self._content.read(manifest.config.digest), len(manifest.layers))

    def is_whole(self, image: Image) -> bool:
        """Whether all of the image's content is present."""
        try:
            manifest, _ = self.read(image.manifest)
        except NotFoundError:
            return False
        return all(self._content.has(blob.digest, blob.size) for blob in (manifest.config, *manifest.layers))

    def describe(self, manifest_digest: str) -> Image:
        """Build the ``Image`` for a manifest in the content store, registered or not.

        Raises:
            ImageError: content is missing, or the platform is not supported.

        """
        manifest, config = self.read(manifest_digest)
        self.check_platform(config)
        for blob in (manifest.config, *manifest.layers):
            if not self._content.has(blob.digest, blob.size):
                raise ImageError(f"image {manifest_digest}: content {blob.digest} is missing")
        return self._images.get(manifest.config.digest) or Image(
            id=manifest.config.digest,
            manifest=manifest_digest,
            size=sum(blob.size for blob in (manifest.config, *manifest.layers)),
            user=str(config.process.get("User") or ""),
            chain_id=(chain_ids(config.diff_ids) or [""])[-1],
        )

    def check_platform(self, config: ImageConfig) -> None:
        if all((platform.os, platform.architecture) != (config.os, config.architecture) for platform in self.foreign):
            check_config(config.os, config.architecture, config.variant, self._host)

    def add(self, manifest_digest: str, references: Iterable[str]) -> Image:
        """Register an unpacked image under the names ``references``.

        A tag that named another image moves to this one.
        """
        image = self.describe(manifest_digest)
        former_holders = {other.id: other for reference in references for other in self._name(image, reference)}
        for other in former_holders.values():
            self._records.put(other.id, other.to_record())
        self._images[image.id] = image
        self._records.put(image.id, image.to_record())
        self.on_change()
        return image

    def remove_name(self, image: Image, name: str) -> None:
        """Remove one of an image's normalised references."""
        image.tags = [tag for tag in image.tags if tag != name]
        image.digests = [digest for digest in image.digests if digest != name]
        self._records.put(image.id, image.to_record())

    def pin_newest(self, loaded: Sequence[Image]) -> None:
        """Pin images loaded from an archive, and unpin earlier images of the same repositories.

        Loaded images cannot be pulled again, so the kubelet's image GC must not remove them while their pods are
        evicted.
        """
        ids, repositories = {image.id for image in loaded}, set[str]().union(*map(_repositories, loaded))
        for image in self.all():
            self.set_pinned(image, image.id in ids or (image.pinned and not _repositories(image) <= repositories))

    def set_pinned(self, image: Image, is_pinned: bool) -> None:
        if is_pinned != image.pinned:
            image.pinned = is_pinned
            self._records.put(image.id, image.to_record())
            self.on_change()

    def is_claimed(self, image: Image) -> bool:
        """Whether Docker's clients have the image, which pins it. Their engine need not be loaded."""
        return presence.exists(self._claim(image))

    def require_no_docker_container(self, image: Image) -> None:
        """Raise ``FailedPreconditionError`` if a container of Docker's clients, running or not, has this image."""
        if self.is_claimed(image) and (containers := orjson.loads(self._claim(image).read_bytes()).get("containers")):
            name = (image.tags or [image.id])[0]
            raise FailedPreconditionError(f"image {name} is used by the Docker container {containers[0][:12]}")

    def _claim(self, image: Image) -> Path:
        return self.claims / f"{image.id.replace(':', '-')}.json"

    def _name(self, image: Image, reference: str) -> list[Image]:
        """Give an image a name, and return the images that have lost it."""
        parsed = parse_reference(reference)
        name = str(parsed)
        names = image.digests if parsed.digest else image.tags
        if name not in names:
            names.append(name)
        holders = [other for other in self.all() if other.id != image.id and name in other.tags]
        for other in holders:
            other.tags.remove(name)
        return holders

    def remove(self, image: Image) -> None:
        """Remove an image and all its references; ``collect`` frees its unshared content."""
        self._claim(image).unlink(missing_ok=True)
        self._records.delete(image.id)
        del self._images[image.id]
        self.on_change()

    @asynccontextmanager
    async def lease(self, keys: Iterable[str] | None = None) -> AsyncIterator[None]:
        """Hold a lease that protects these digests and chain ids from ``collect``; without keys, protect everything."""
        held = None if keys is None else frozenset(keys)
        self._leases.append(held)
        try:
            yield
        finally:
            self._leases.remove(held)

    def collect(self) -> None:
        """Delete content and committed snapshots that no image, container or lease uses."""
        _remove_trees(self._retire_garbage())

    async def collect_in_thread(self) -> None:
        """Like ``collect``, but the snapshots' files, which can take minutes, are deleted off the event loop."""
        await asyncio.to_thread(_remove_trees, self._retire_garbage())

    def _retire_garbage(self) -> list[Path]:
        """Delete unused content, forget unused snapshots, and return their directories."""
        if None in self._leases:
            return []
        used = {key for held in self._leases for key in held or ()} | self.held_elsewhere()
        chains = set(used)
        for image in self.all():
            manifest, config = self.read(image.manifest)
            used |= {image.manifest, manifest.config.digest, *(layer.digest for layer in manifest.layers)}
            used |= {name.rpartition("@")[2] for name in image.digests}
            chains |= set(chain_ids(config.diff_ids))
        for digest in list(self._content.digests()):
            if digest not in used:
                self._content.delete(digest)
        return self._retire_snapshots(chains)

    def _retire_snapshots(self, chains: set[str]) -> list[Path]:
        directories: list[Path] = []
        while True:
            doomed = [
                snapshot.key
                for snapshot in self._snapshotter.all()
                if snapshot.kind == "committed" and snapshot.number and snapshot.key not in chains
                if not self._snapshotter.is_parent(snapshot.key)
            ]
            if not doomed:
                return directories
            directories += filter(None, map(self._retire, doomed))

    def _retire(self, key: str) -> Path | None:
        if type(self._snapshotter).remove is Snapshotter.remove:
            return self._snapshotter.retire(key)
        self._snapshotter.remove(key)  # a plug-in's own, which cannot be split
        return None

    async def unpack(self, image: Image) -> str:
        """Unpack the missing layers in parallel and return the top chain id."""
        await self.unpack_layers(*self.read(image.manifest))
        return image.chain_id

    async def unpack_layers(self, manifest: Manifest, config: ImageConfig, *, is_arriving: bool = False) -> None:
        """Unpack and commit verified layers. With ``is_arriving``, blobs are read while they download."""
        chains = chain_ids(config.diff_ids)
        if not chains or self._snapshotter.get(chains[-1]):
            return
        try:
            async with asyncio.TaskGroup() as group:
                previous: asyncio.Task[None] | None = None
                for number, layer in enumerate(manifest.layers):
                    parent = chains[number - 1] if number else ""
                    download = Download(self._content.ingest_path(layer.digest), layer.size) if is_arriving else None
                    work = self._unpack_layer(
                        layer.digest, config.diff_ids[number], chains[number], parent, previous, download
                    )
                    previous = group.create_task(work, name=f"unpack {layer.digest}")
        except BaseExceptionGroup as problems:
            raise problems.exceptions[0] from None

    async def _unpack_layer(
        self,
        blob: str,
        diff_id: str,
        chain_id: str,
        parent: str,
        below: asyncio.Task[None] | None,
        download: Download | None,
    ) -> None:
        async with self._locks.hold(chain_id):
            if self._snapshotter.get(chain_id):
                return
            path = self._snapshotter.new_layer()
            self.unpacking.append(blob)
            try:
                applied = await self._differ.apply(self._content.path(blob), path / "fs", diff_id, download)
                if below:
                    await below
                self._snapshotter.commit_layer(path, chain_id, parent, applied)
            except BaseException:
                if path.exists():
                    self._snapshotter.abandon(path)
                raise
            finally:
                self.unpacking.remove(blob)


def _remove_trees(directories: Iterable[Path]) -> None:
    for directory in directories:
        remove_tree(directory)


def _repositories(image: Image) -> set[str]:
    return {parse_reference(name).repository for name in (*image.tags, *image.digests)}

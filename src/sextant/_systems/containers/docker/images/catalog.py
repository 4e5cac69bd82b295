"""Which of the node's images and names belong to Docker's clients. See docs/format/docker.md.

An image that comes through the engine gets a claim: a file beside the runtime's record, which also pins it. What the
cluster had before is only borrowed, and stays on the node when a client removes it. The runtime's record decides where
a name leads, so a tag that the cluster moves or removes leaves the engine's list by itself.
An image that ``sextant compose`` has built is claimed when the engine first sees it.
"""

import asyncio
import re
from collections.abc import Collection, Iterable
from typing import Literal

import msgspec

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.manifest import chain_ids, load_object
from sextant._shared.images.oci.reference import Reference, is_digest
from sextant._shared.kube.kinds.compose_labels import BUILT_IMAGE_PREFIX
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, NotFoundError
from sextant._systems.containers.docker.images import builds
from sextant._systems.containers.docker.images.names import familiar, parse_name, repository_of
from sextant._systems.containers.runtime.image.store import Image
from sextant._systems.containers.runtime.system.records import RecordStore

_ID_PREFIX = re.compile(r"(?:sha256:)?([0-9a-f]{1,64})")


class Claim(msgspec.Struct, rename="camel"):
    """The engine's record of an image. Names are full references."""

    version: Literal[1] = 1
    names: set[str] = set()
    borrowed: set[str] = set()
    """The names that the cluster had first, and the image's ID if it had the image."""
    containers: set[str] = set()
    """The IDs of its containers. The runtime reads them, as it does not know those that are stopped."""
    parent: str = ""
    tagged_at: int = 0
    is_deleted: bool = False
    """The image was removed by force, and stays only for its stopped containers."""


class Catalog:
    """Looks up, adds and names images."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.node = daemon.metadata.images
        self.content = daemon.metadata.content
        self._records = RecordStore(self.node.claims, is_durable=True)
        self._claims: dict[str, Claim] = {}
        self._staging = asyncio.Lock()

    def load(self) -> None:
        for image_id, document in self._records.load():
            try:
                self._claims[image_id] = msgspec.convert(document, Claim)
            except msgspec.ValidationError as error:
                raise DockerError(f"cannot read the record of {image_id} in {self.node.claims}: {error}") from error

    def claim_of(self, image: Image) -> Claim:
        """Return an image's claim. That of an image which only the cluster has is empty."""
        return self._claims[image.id] if self.node.is_claimed(image) else Claim()

    def save(self, image: Image, claim: Claim) -> None:
        self._claims[image.id] = claim
        self._records.put(image.id, msgspec.to_builtins(claim, order="deterministic"))

    async def save_containers(self, image: Image) -> None:
        """Write a claim whose ``containers`` have changed, as at each ``create`` and ``rm``, without blocking.

        A power loss may bring back the earlier claim, which the engine corrects at its start.
        """
        path = self.node.claims / f"{image.id.replace(':', '-')}.json"
        staged = path.with_suffix(".new")
        async with self._staging:
            encoded = _encode(self.claim_of(image))
            await asyncio.to_thread(write_atomic, staged, encoded)
            if self.node.is_claimed(image) and _encode(self.claim_of(image)) == encoded:
                staged.replace(path)
            else:  # whoever has changed it meanwhile writes it too
                staged.unlink(missing_ok=True)

    def forget(self, image: Image) -> None:
        self._records.delete(image.id)
        del self._claims[image.id]

    def is_listed(self, image: Image) -> bool:
        return self.node.is_claimed(image) and not self._claims[image.id].is_deleted

    def all(self) -> list[Image]:
        for image in self.node.all():
            self._claim_if_built(image)
        return list(filter(self.is_listed, self.node.all()))

    def _claim_if_built(self, image: Image) -> None:
        if not builds.is_build(image):
            return
        names = {tag for tag in image.tags if not builds.is_internal(tag)}
        old = self.claim_of(image)
        if names or self.is_listed(image):
            borrowed = old.borrowed - {image.id, *image.tags}
            new = msgspec.structs.replace(old, names=old.names | names, borrowed=borrowed, is_deleted=False)
            if new != old:
                self.save(image, new)

    def children(self, image: Image) -> list[Image]:
        ids = {image_id for image_id, claim in self._claims.items() if claim.parent == image.id}
        return [child for child in self.node.all() if child.id in ids and self.is_listed(child)]

    def names(self, image: Image) -> list[str]:
        """Return the tags and digests that clients see."""
        names = {name for name in (*image.tags, *image.digests) if not name.startswith(BUILT_IMAGE_PREFIX)}
        return sorted(names & self._claims[image.id].names if self.is_listed(image) else names)

    def named(self, reference: Reference) -> Image | None:
        if image := self.node.find(str(reference)):
            self._claim_if_built(image)
        return image

    def find(self, text: str) -> Image | None:
        """Return the node's image with this name or ID, or the only listed one whose ID begins so."""
        if image := self.named(parse_name(text)):
            return image
        if not (match := _ID_PREFIX.fullmatch(text)):
            return None
        prefix = f"sha256:{match[1]}"
        candidates = self.node.all() if is_digest(prefix) else self.all()
        found = [image for image in candidates if image.id.startswith(prefix) and not self.claim_of(image).is_deleted]
        return found[0] if len(found) == 1 else None

    def get(self, text: str) -> Image:
        if image := self.find(text):
            return image
        name = f"sha256:{text}" if is_digest(f"sha256:{text}") else familiar(parse_name(text))
        raise NotFoundError(f"No such image: {name}")

    def document(self, image: Image) -> JSONObject:
        """Return the image's whole configuration, with its history."""
        return load_object(self.content.read(image.id), "image config")

    def labels(self, image: Image) -> dict[str, str]:
        return self.node.config(image).process.get("Labels") or {}

    def layers(self, *images: Image) -> dict[str, int]:
        """Return the unpacked size of each layer by its chain ID, the lowest first."""
        chains = (chain for image in images for chain in chain_ids(self.node.config(image).diff_ids))
        snapshots = {chain: self.daemon.metadata.snapshotter.get(chain) for chain in chains}
        return {chain: snapshot.size if snapshot else 0 for chain, snapshot in snapshots.items()}

    def inventory(self) -> set[str]:
        """Return the node's IDs and names, to tell after a change which of them the cluster had first."""
        found = set()
        for image in self.node.all():
            claim = self.claim_of(image)
            own = {image.id, *claim.names} - claim.borrowed if self.node.is_claimed(image) else set()
            found |= {image.id, *image.tags, *image.digests} - own
        return found

    def claim(self, image: Image, names: Iterable[str], inventory: Collection[str], parent: str = "") -> None:
        """List one of the node's images under further ``names``, which it has there."""
        old = self.claim_of(image)
        new = msgspec.structs.replace(old, names=old.names | set(names), is_deleted=False)
        new.borrowed = {name for name in (image.id, *new.names) if name in inventory}
        if image.id not in inventory:  # the digests of such an image are from ``pod_name``
            new.borrowed.difference_update(image.digests)
        if not self.node.is_claimed(image):
            new.parent = "" if parent == image.id else parent
        elif new == old:
            return
        self.save(image, new)

    def adopt(self, image: Image, text: str) -> None:
        """List an image that a client uses by the name or ID ``text``, as if the client had pulled it."""
        names = {str(parse_name(text))} & {*image.tags, *image.digests}
        if not (self.is_listed(image) and names <= self.claim_of(image).names):
            self.claim(image, names, self.inventory())

    async def add(self, manifest: str, names: Collection[str] = (), parent: str = "") -> Image:
        """Unpack and list an image whose blobs are in the content store. The caller holds a lease on them."""
        await self.node.unpack(self.node.describe(manifest))
        return self.add_names(manifest, names, parent)

    def add_names(self, manifest: str, names: Collection[str], parent: str = "") -> Image:
        inventory = self.inventory()
        image = self.node.add(manifest, names)
        self.claim(image, names, inventory, parent)
        return image

    def tag(self, image: Image, reference: Reference) -> None:
        self.add_names(image.manifest, [str(reference)])
        self.save(image, msgspec.structs.replace(self.claim_of(image), tagged_at=self.daemon.now()))
        self.emit("tag", image, familiar(reference))

    def pod_name(self, image: Image, text: str) -> str:
        """Return ``REPOSITORY@DIGEST`` for an image that a client has called ``text``, and let the node know that name.

        An image without any name gets its ID, which admission refuses while there are image policies.
        """
        name = str(parse_name(text))
        if name in image.digests:
            return name
        names = self.names(image) if is_id_prefix(text, image) else [name]
        if not names:
            return image.id
        prefix = f"{repository_of(names[0])}@"
        if not any(digest.startswith(prefix) for digest in image.digests):
            self.node.add(image.manifest, [prefix + image.manifest])
        return next(digest for digest in reversed(image.digests) if digest.startswith(prefix))

    def emit(self, action: str, image: Image, name: str = "", actor: str = "") -> None:
        labels = {} if action == "delete" else self.labels(image)
        self.daemon.events.publish("image", action, actor or image.id, labels | {"name": name or image.id})


def _encode(claim: Claim) -> bytes:
    return msgspec.json.encode(claim, order="deterministic")


def is_id_prefix(text: str, image: Image) -> bool:
    return image.id.startswith(f"sha256:{text.removeprefix('sha256:')}")

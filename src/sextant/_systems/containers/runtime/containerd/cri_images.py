"""Keeps the CRI's images and those of the namespace ``k8s.io`` the same.

The CRI has one record per image, with all its names. containerd has one per name, and one more that is named by the
image's id. Here each of those carries that id as ``criImage``, and the CRI's image goes with the last of them. A change
reaches the CRI's store first, so after a crash ``refresh`` can complete it.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.oci.manifest import Descriptor, chain_ids, parse_descriptor, parse_manifest
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._systems.containers.runtime.containerd.image_tree import Selection, manifest_for, reference_labels
from sextant._systems.containers.runtime.containerd.protocol import (
    CRI_NAMESPACE,
    STAGED_IMAGE_PREFIX,
    Call,
    checked_labels,
)
from sextant._systems.containers.runtime.containerd.storage import Storage
from sextant._systems.containers.runtime.errors import CRIError, InvalidArgumentError
from sextant._systems.containers.runtime.image.store import Image

_MANAGED = {"io.cri-containerd.image": "managed"}
_PINNED = "io.cri-containerd.pinned"

logger = logging.getLogger("sextant.runtime.containerd")


class CRIImages:
    """Changes image records, and those of ``k8s.io`` in the CRI's image store too."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._store = storage.daemon.metadata.images
        self._store.on_change = self.refresh
        self.refresh()

    def put(self, namespace: str, record: JSONObject) -> JSONObject:
        """Store an image record, and return it with the labels that the CRI adds."""
        record = {**record, "criImage": ""}
        if namespace != CRI_NAMESPACE or record["name"].startswith(STAGED_IMAGE_PREFIX):
            self._storage.put_image(namespace, record)
            return record
        name, image = record["name"], self._runnable(record)
        with self._own_change():
            self._withdraw(name, keeping=image.id if image else "")
            if image:
                image = self._offer(image, record)
                record |= {"criImage": image.id, "labels": _labels(record["labels"], image)}
            self._storage.put_image(namespace, record)
            if image and self._storage.images.find(namespace, image.id) is None:
                self._show(image, image.id, parse_descriptor(record["target"], "target"))
        self.refresh()
        return record

    def delete(self, namespace: str, name: str) -> None:
        if namespace == CRI_NAMESPACE:
            with self._own_change():
                self._withdraw(name)
        self._storage.delete_image(namespace, name)

    def refresh(self) -> None:
        """Bring ``k8s.io`` up to date with the CRI's image store."""
        storage = self._storage
        images = {image.id: image for image in self._store.all()}
        known_names = {name for image in images.values() for name in (image.id, *image.tags, *image.digests)}
        shown: dict[str, set[str]] = {}
        with storage.daemon.records.deriving():
            for record in storage.images.all(CRI_NAMESPACE):
                is_withdrawn = record["name"] not in known_names and _is_normalised(record["name"])
                if not is_withdrawn and (image := images.get(record["criImage"])):
                    shown.setdefault(image.id, set()).add(record["name"])
                    if (labels := _labels(record["labels"], image)) != record["labels"]:
                        storage.show_derived_labels(CRI_NAMESPACE, {**record, "labels": labels})
                elif record["criImage"]:
                    storage.delete_image(CRI_NAMESPACE, record["name"])
            for image in images.values():
                names = {*image.tags, *image.digests}
                names = names - shown[image.id] if image.id in shown else names | {image.id}
                try:
                    for name in sorted(names):
                        self._show(image, name, self._target(image, name))
                except CRIError as problem:
                    logger.warning("image %s is damaged, and not shown in %s: %s", image.id, CRI_NAMESPACE, problem)

    @contextmanager
    def _own_change(self) -> Iterator[None]:
        self._store.on_change = lambda: None
        try:
            yield
        finally:
            self._store.on_change = self.refresh

    def _runnable(self, record: JSONMapping) -> Image | None:
        try:
            target = parse_descriptor(record["target"], "target")
            manifest = manifest_for(self._storage.blobs, target, host_platform(), self._store.foreign)
            return self._store.describe(manifest.digest)
        except CRIError as problem:
            logger.info("image %s is not offered to the CRI: %s", record["name"], problem)
            return None

    def _offer(self, image: Image, record: JSONMapping) -> Image:
        name = record["name"]
        old = self._storage.images.find(CRI_NAMESPACE, name) or {"labels": {}}
        image = self._store.add(image.manifest, [name] if _is_normalised(name) else [])
        if record["labels"].get(_PINNED) != old["labels"].get(_PINNED):
            self._store.set_pinned(image, record["labels"].get(_PINNED) == "pinned")
        return image

    def _withdraw(self, name: str, keeping: str = "") -> None:
        """Take a name from the CRI's image that has it, unless that has the id ``keeping``."""
        old = self._storage.images.find(CRI_NAMESPACE, name)
        image = self._store.find(old["criImage"]) if old and old["criImage"] not in ("", keeping) else None
        if image is None:
            return
        if sum(record["criImage"] == image.id for record in self._storage.images.all(CRI_NAMESPACE)) > 1:
            self._store.remove_name(image, name)
        else:
            self._store.remove(image)

    def _target(self, image: Image, name: str) -> Descriptor:
        """Return the index or manifest that ``name`` was pulled as, if it is stored, or else the image's manifest."""
        for reference in [name] if "@" in name else reversed(image.digests):
            with suppress(CRIError):
                target = self._describe(reference.rpartition("@")[2])
                manifest_for(self._storage.blobs, target, host_platform(), self._store.foreign)
                return target
        return self._describe(image.manifest)

    def _describe(self, digest: str) -> Descriptor:
        data = self._storage.blobs.read(digest)
        return Descriptor(parse_manifest(data).media_type, digest, len(data))

    def _show(self, image: Image, name: str, target: Descriptor) -> None:
        storage, call = self._storage, Call(CRI_NAMESPACE)
        for _, blob in Selection().walk(storage.blobs, target):
            if storage.blobs.has(blob.digest):
                storage.add_content(call, blob.digest, reference_labels(storage.blobs, blob))
        if storage.snapshotter.get(image.chain_id):
            storage.add_layers(call, image.id, chain_ids(self._store.config(image).diff_ids))
        record = {"name": name, "target": target.to_json(), "labels": _labels({}, image), "criImage": image.id}
        storage.put_image(CRI_NAMESPACE, storage.stamped(record))


def _labels(given: JSONMapping, image: Image) -> dict[str, str]:
    return checked_labels({**given, **_MANAGED, _PINNED: "pinned" if image.pinned else ""})


def _is_normalised(name: str) -> bool:
    """Whether the CRI would ask for this name. As with containerd, ``app:1`` is not ``docker.io/library/app:1``."""
    try:
        return str(parse_reference(name)) == name
    except InvalidArgumentError:
        return False

"""The Images service: names for content."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.oci.manifest import parse_descriptor
from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.cri_images import CRIImages
from sextant._systems.containers.runtime.containerd.filters import matcher
from sextant._systems.containers.runtime.containerd.protocol import Call, checked_labels, mask_of, masked
from sextant._systems.containers.runtime.containerd.records import Table
from sextant._systems.containers.runtime.containerd.storage import GC, Resource, Storage
from sextant._systems.containers.runtime.errors import AlreadyExistsError, InvalidArgumentError, NotFoundError


class Images:
    """containerd's Images service."""

    def __init__(self, storage: Storage, cri: CRIImages, collector: Collector) -> None:
        self._storage = storage
        self._cri = cri
        self._collector = collector

    async def Get(self, request: JSONObject, call: Call) -> JSONObject:
        return {"image": self.current().get(call.namespace, request["name"])}

    async def List(self, request: JSONObject, call: Call) -> JSONObject:
        passes = matcher(request["filters"])
        return {"images": [image for image in self.current().all(call.namespace) if passes(_flattened(image))]}

    async def Create(self, request: JSONObject, call: Call) -> JSONObject:
        image = request.get("image", {})
        if self._storage.images.find(call.namespace, image.get("name", "")):
            raise AlreadyExistsError(f"image {quote(image['name'])}")
        return {"image": self.save(call, image, request.get("sourceDateEpoch"))}

    async def Update(self, request: JSONObject, call: Call) -> JSONObject:
        given, paths = request.get("image", {}), mask_of(request)
        old = self._storage.images.get(call.namespace, _name(given))
        mutable = ("labels", "target", "annotations")
        image = masked(_flattened(old), _flattened(given), paths, mutable, f"image {quote(old['name'])}")
        annotations = image.pop("annotations")
        if image["target"] and "target" not in paths:
            image["target"] = {**image["target"], "annotations": annotations}
        return {"image": self.save(call, image, request.get("sourceDateEpoch"))}

    async def Delete(self, request: JSONObject, call: Call) -> JSONObject:
        self._storage.require_owner()
        name = request["name"]
        actual = self._storage.images.get(call.namespace, name)["target"]["digest"]
        if (expected := request.get("target", {}).get("digest")) and expected != actual:
            raise NotFoundError(f"image {quote(name)} has target {actual}, not {expected}")
        self._cri.delete(call.namespace, name)
        self._storage.release(call, Resource("image", name))
        if request["sync"]:
            await self._collector.collect()
        return {}

    def save(self, call: Call, image: JSONMapping, time: JSONObject | None = None) -> JSONObject:
        """Create or replace an image."""
        self._storage.require_owner()
        name, target = _name(image), parse_descriptor(image.get("target"), "target")
        if not target.size or not target.media_type:
            raise InvalidArgumentError("target must have a size and a media type")
        labels = checked_labels(image["labels"])
        if f"{GC}expire" in labels:
            self._storage.hold(call, Resource("image", name))
        time = time or self._storage.daemon.now()
        old = self._storage.images.find(call.namespace, name)
        times = {"createdAt": old["createdAt"] if old else time, "updatedAt": time}
        return self._cri.put(call.namespace, {"name": name, "labels": labels, "target": target.to_json(), **times})

    def current(self) -> Table:
        if self._storage.is_borrowed:  # its owner does not tell of changes
            self._cri.refresh()
        return self._storage.images


def _name(image: JSONMapping) -> str:
    if not image.get("name"):
        raise InvalidArgumentError("Image.Name required")
    return str(image["name"])


def _flattened(image: JSONMapping) -> JSONObject:
    """Filters and field masks name the target's annotations as if they were the image's."""
    return {**image, "annotations": image.get("target", {}).get("annotations", {})}

"""CRI's ImageService, and the import of archives."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.platform import Platform
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.image.archive import import_archive
from sextant._systems.containers.runtime.image.sharing import BorrowedImageStore
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import Image, ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.pods.state import State

type Message = dict[str, Any]


class ImageService:
    """The CRI ImageService, with one method per RPC, named as in cri-api."""

    def __init__(
        self,
        *,
        images: ImageStore,
        content: ContentStore,
        snapshotter: Snapshotter,
        transfer: Transfer,
        state: State,
        host: Platform,
        clock: Clock,
    ) -> None:
        self._images = images
        self._content = content
        self._snapshotter = snapshotter
        self._transfer = transfer
        self._state = state
        self._host = host
        self._clock = clock

    async def ListImages(self, request: Message) -> Message:
        name = str(((request.get("filter") or {}).get("image") or {}).get("image") or "")
        if name:
            image = self._images.find(name)
            return {"images": [self._to_cri(image)] if image else []}
        return {"images": [self._to_cri(image) for image in self._images.all()]}

    def _to_cri(self, image: Image) -> Message:
        return image.to_cri() | {"pinned": image.pinned or self._images.is_claimed(image)}

    async def ImageStatus(self, request: Message) -> Message:
        image = self._images.find(_reference(request))
        if image is None:
            return {}
        document: Message = {"image": self._to_cri(image)}
        if request.get("verbose"):
            info = {"chainID": image.chain_id, "imageSpec": orjson.loads(self._content.read(image.id))}
            document["info"] = {"info": orjson.dumps(info).decode()}
        return document

    async def PullImage(self, request: Message) -> Message:
        image = await self._transfer.pull(_reference(request), request.get("auth") or {})
        return {"imageRef": image.id}

    async def RemoveImage(self, request: Message) -> Message:
        """Remove the image with all its names. Its content stays while a container uses it."""
        image = self._images.find(_reference(request))
        if image:
            self._images.require_no_docker_container(image)
            self._images.remove(image)
            await self._images.collect_in_thread()
        return {}

    async def ImageFsInfo(self, _: Message) -> Message:
        size = inodes = 0
        for snapshot in self._snapshotter.all():
            size += snapshot.size
            inodes += 1
        # With the downloads that are under way: the caller of a pull sees its progress by them.
        for blob in (*self._content.blobs.iterdir(), *self._content.ingests.iterdir()):
            with suppress(FileNotFoundError):
                size += blob.stat().st_size
                inodes += 1
        usage = {
            "timestamp": int(self._clock.now() * 1e9),
            "fsId": {"mountpoint": str(self._snapshotter.directory)},
            "usedBytes": {"value": size},
            "inodesUsed": {"value": inodes},
        }
        return {"imageFilesystems": [usage], "containerFilesystems": [usage]}

    # --- beyond CRI -----------------------------------------------------------------------------------------------

    async def ImportImage(self, request: Message) -> Message:
        """Import the OCI layout or Docker archive at the local ``path``. ``name`` is used if the image has no name."""
        path = Path(str(request.get("path") or ""))
        if not path.is_absolute() or not os.access(path, os.R_OK):
            raise InvalidArgumentError(f"path {str(path)!r} must be absolute and readable")
        name = str(request.get("name") or "")
        async with self._images.lease():
            found = await asyncio.to_thread(import_archive, path, self._content, self._host, name)
            names: dict[str, list[str]] = {}
            for digest, references in found:  # an archive lists an image once for each name
                names.setdefault(digest, []).extend(references)
            for digest in names:
                await self._images.unpack(self._images.describe(digest))
            images = [self._images.add(digest, references) for digest, references in names.items()]
            self._images.pin_newest(images)
        distinct = {image.id: image for image in images}  # several manifests may have one config
        return {"images": [image.to_cri() for image in distinct.values()]}

    async def PinImage(self, request: Message) -> Message:
        """Exempt the image from the kubelet's garbage collection or, without ``pinned``, end that."""
        self._images.set_pinned(self._images.get(_reference(request)), bool(request.get("pinned")))
        return {}

    async def UnpackImage(self, request: Message) -> Message:
        """Unpack the image's missing layers, for a runtime that shares this one's images."""
        async with self._images.lease():
            await self._images.unpack(self._images.get(_reference(request)))
        return {}


class BorrowedImageService(ImageService):
    """The ImageService of a runtime that uses another's images: that runtime makes every change."""

    _images: BorrowedImageStore

    async def PullImage(self, request: Message) -> Message:
        return await self._images.ask_owner("PullImage", request)

    async def RemoveImage(self, request: Message) -> Message:
        if image := self._images.find(_reference(request)):
            self._images.require_unused_by_others(image)
        return await self._images.ask_owner("RemoveImage", request)

    async def ImportImage(self, request: Message) -> Message:
        return await self._images.ask_owner("ImportImage", request)

    async def PinImage(self, request: Message) -> Message:
        return await self._images.ask_owner("PinImage", request)


def _reference(request: Message) -> str:
    spec = request.get("image") or {}
    reference = str(spec.get("image") or spec.get("userSpecifiedImage") or "")
    if not reference:
        raise InvalidArgumentError("image is required")
    return reference

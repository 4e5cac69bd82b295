"""One image store for the runtimes of several nodes on a machine.

One runtime owns the store and makes every change. The others read its files, and mount its unpacked layers below
writable snapshots of their own.

Promises: an image that another node's container uses is not removed; a layer stays while any runtime has a snapshot on
it, or is making one. Both hold also while that runtime is not running, since they are decided from its files.
"""

import asyncio
import fcntl
import os
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.cri.api import IMAGES
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.records import from_record
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.runtime.config import ImageSharing
from sextant._systems.containers.runtime.errors import CRIError, FailedPreconditionError, UnavailableError
from sextant._systems.containers.runtime.image.snapshots import read_snapshots
from sextant._systems.containers.runtime.image.store import Image, ImageStore
from sextant._systems.containers.runtime.system.records import read_records

_OWNER_SECONDS = 1800.0  # for all calls but a pull, whose own caller watches its progress


class _OwnerError(CRIError):
    """The owner's answer to a failed call, passed on with its code."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class _SharedImageStore(ImageStore):
    """An image store that other runtimes use too. ``arguments`` are those of ``ImageStore``."""

    def __init__(self, sharing: ImageSharing, *arguments: Any) -> None:
        self._sharing = sharing
        super().__init__(*arguments)

    def require_unused_by_others(self, image: Image) -> None:
        """Raise ``FailedPreconditionError`` if a container of another node, running or not, has this image."""
        for node, root in self._sharing.others.items():
            if any(record["image_id"] == image.id for record in read_records(root / "state" / "containers")):
                name = (image.tags or [image.id])[0]
                raise FailedPreconditionError(f"image {name} is shared, and a container on node {node} uses it")


class LentImageStore(_SharedImageStore):
    """The image store of the runtime that owns it."""

    def remove(self, image: Image) -> None:
        self.require_unused_by_others(image)
        super().remove(image)

    def _retire_garbage(self) -> list[Path]:
        """Retire garbage, unless another runtime holds a lease; the layers below its snapshots are no garbage."""
        with _opened(self._records.directory) as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return []
            directories = (root / "snapshots" for root in self._sharing.others.values())
            parents = frozenset(
                snapshot.parent for other in directories for snapshot in read_snapshots(other, "active").values()
            )
            self._leases.append(parents)
            try:
                return super()._retire_garbage()
            finally:
                self._leases.remove(parents)


class BorrowedImageStore(_SharedImageStore):
    """A view of another runtime's image store, which shows each of that runtime's changes at once."""

    def _load(self) -> dict[str, Image]:
        return {record["id"]: from_record(Image, record) for record in read_records(self._records.directory)}

    def all(self) -> list[Image]:
        self._images = self._load()
        return super().all()

    @asynccontextmanager
    async def lease(self, keys: Iterable[str] | None = None) -> AsyncIterator[None]:
        """Keep the owner from collecting anything, whatever the ``keys``. The lease ends with this process."""
        del keys
        with _opened(self._records.directory) as lock:
            await asyncio.to_thread(fcntl.flock, lock, fcntl.LOCK_SH)
            yield

    def _retire_garbage(self) -> list[Path]:
        """Do nothing: the owner collects."""
        return []

    async def unpack(self, image: Image) -> str:
        if image.chain_id and self._snapshotter.get(image.chain_id) is None:
            await self.ask_owner("UnpackImage", {"image": {"image": image.id}})
        return image.chain_id

    async def ask_owner(self, method: str, request: JSONObject) -> JSONObject:
        """Make a call to the owner's ImageService, and return its answer.

        Raises:
            CRIError: the owner's, or ``UnavailableError`` if it does not answer.

        """
        client = HttpClient(f"unix://{self._sharing.owner_socket}")
        seconds = None if method == "PullImage" else _OWNER_SECONDS
        try:
            response = await client.request(
                "POST", f"/{IMAGES}/{method}", body=orjson.dumps(request), timeout_seconds=seconds
            )
        except (TransportError, TimeoutError) as error:
            raise UnavailableError(f"the runtime that stores this machine's images does not answer: {error}") from error
        finally:
            await client.close()
        answer: JSONObject = orjson.loads(response.body)
        if response.status >= 400:
            raise _OwnerError(answer["code"], answer["message"])
        return answer


@contextmanager
def _opened(directory: Path) -> Iterator[int]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)

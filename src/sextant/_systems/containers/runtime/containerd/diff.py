"""The Diff service: applies a layer to mounts, and makes one from the difference between two sets of mounts."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import gzip
import hashlib
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import IO, Any

import zstandard

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.local import store_file
from sextant._shared.images.oci.manifest import OCI_LAYER, Descriptor, parse_descriptor
from sextant._systems.containers.runtime.containerd.changes import write_changes
from sextant._systems.containers.runtime.containerd.mounting import mount_all
from sextant._systems.containers.runtime.containerd.protocol import Call, checked_labels
from sextant._systems.containers.runtime.containerd.storage import Storage, uninterrupted
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnimplementedError
from sextant._systems.containers.runtime.system.mounts import unmount
from sextant._systems.containers.runtime.unpack.merge import adopt_directories, merge_layers
from sextant._systems.containers.runtime.unpack.stream import decompress, read_pieces
from sextant._systems.containers.runtime.unpack.worker import sync_file_system

_GZIP_LAYER = f"{OCI_LAYER}+gzip"
_COMPRESSORS: dict[str, Callable[[IO[bytes]], Any]] = {
    OCI_LAYER: nullcontext,
    _GZIP_LAYER: lambda file: gzip.GzipFile("", "wb", compresslevel=6, fileobj=file, mtime=0),
    f"{OCI_LAYER}+zstd": lambda file: zstandard.ZstdCompressor().stream_writer(file, closefd=False),
}


class Diff:
    """containerd's Diff service."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._differ = storage.daemon.plugins("differ").single()

    async def Apply(self, request: JSONObject, call: Call) -> JSONObject:
        """Let the differ unpack the layer by itself, as for the CRI, and merge the result into the mounts."""
        storage, layer = self._storage, parse_descriptor(request.get("diff"), "diff")
        if request["payloads"]:
            raise UnimplementedError("stream processors are not supported")
        if not request["mounts"]:
            raise InvalidArgumentError("there are no mounts to apply the layer to")
        storage.blob_info(call, layer.digest)
        blob, scratch = storage.blobs.path(layer.digest), storage.snapshotter.new_layer()
        try:
            applied = await asyncio.to_thread(_uncompressed, blob)
            result = await self._differ.apply(blob, scratch / "fs", applied.digest, None)
            await uninterrupted(asyncio.to_thread(self._merge, scratch / "fs", result["implied"], request))
        finally:
            await asyncio.to_thread(storage.snapshotter.abandon, scratch)
        return {"applied": applied.to_json()}

    async def Diff(self, request: JSONObject, call: Call) -> JSONObject:
        storage, labels = self._storage, checked_labels(request["labels"])
        storage.require_owner()
        media_type = request["mediaType"] or _GZIP_LAYER
        if media_type not in _COMPRESSORS:
            raise UnimplementedError(f"unsupported diff media type: {media_type}")
        async with storage.daemon.metadata.images.lease():
            layer = await asyncio.to_thread(self._compare, request, media_type)
            if media_type != OCI_LAYER:
                plain = await asyncio.to_thread(_uncompressed, storage.blobs.path(layer.digest))
                labels["containerd.io/uncompressed"] = plain.digest
            storage.add_content(call, layer.digest, labels)
        return {"diff": layer.to_json()}

    def _merge(self, layer: Path, implied: list[str], request: JSONObject) -> None:
        with self._mounted(request["mounts"]) as root:
            adopt_directories(layer, implied, [root])
            merge_layers([layer], root)
            if request["syncFs"]:
                sync_file_system(root)

    def _compare(self, request: JSONObject, media_type: str) -> Descriptor:
        blobs = self._storage.blobs
        with tempfile.TemporaryFile(dir=blobs.ingests) as file:
            with (
                self._mounted(request["left"]) as lower,
                self._mounted(request["right"]) as upper,
                _COMPRESSORS[media_type](file) as output,
            ):
                write_changes(lower, upper, output, request.get("sourceDateEpoch", {}).get("seconds"))
            return store_file(blobs, file, media_type)

    @contextmanager
    def _mounted(self, mounts: list[JSONObject]) -> Iterator[Path]:
        """Mount in the directory of an unfinished snapshot, which the snapshotter clears away after a crash."""
        scratch = self._storage.snapshotter.new_layer()
        root = scratch / "rootfs"
        root.mkdir()
        try:
            mount_all(mounts, root)
            yield root
        finally:
            unmount(root)
            self._storage.snapshotter.abandon(scratch)


def _uncompressed(blob: Path) -> Descriptor:
    digest, size = hashlib.sha256(), 0
    for piece in decompress(read_pieces(blob)):
        digest.update(piece)
        size += len(piece)
    return Descriptor(OCI_LAYER, f"sha256:{digest.hexdigest()}", size)

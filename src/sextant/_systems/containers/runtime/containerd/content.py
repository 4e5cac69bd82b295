"""The Content service: blobs by digest, and the resumable writes (ingests) that make them."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import os
import uuid
from collections.abc import AsyncGenerator, AsyncIterator

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.content import Ingest
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.containers.runtime.containerd.filters import select
from sextant._systems.containers.runtime.containerd.protocol import Call, checked_labels, mask_of, masked, timestamp
from sextant._systems.containers.runtime.containerd.storage import Resource, Storage, checked_digest, uninterrupted
from sextant._systems.containers.runtime.errors import (
    AlreadyExistsError,
    FailedPreconditionError,
    InvalidArgumentError,
    UnavailableError,
)
from sextant._systems.containers.runtime.unpack.stream import read_pieces

_PIECE_BYTES = 1 << 20
_PAGE_ITEMS = 100


class Content:
    """containerd's Content service."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._writing: set[tuple[str, str]] = set()

    async def Info(self, request: JSONObject, call: Call) -> JSONObject:
        return {"info": self._storage.blob_info(call, request["digest"])}

    async def Update(self, request: JSONObject, call: Call) -> JSONObject:
        given = request.get("info", {})
        old = self._storage.blob_info(call, given.get("digest", ""))
        info = masked(old, given, mask_of(request), ["labels"], f"content info {quote(old['digest'])}")
        info["updatedAt"] = self._storage.daemon.now()
        self._storage.content.put(call.namespace, info["digest"], info)
        return {"info": info}

    async def List(self, request: JSONObject, call: Call) -> AsyncGenerator[JSONObject]:
        found = select(self._storage.content.all(call.namespace), request["filters"])
        for start in range(0, len(found), _PAGE_ITEMS):
            yield {"info": found[start : start + _PAGE_ITEMS]}

    async def Delete(self, request: JSONObject, call: Call) -> JSONObject:
        info = self._storage.blob_info(call, request["digest"])
        self._storage.daemon.records.ensure_namespace(call.namespace)
        self._storage.content.delete(call.namespace, info["digest"])
        self._storage.release(call, Resource("content", info["digest"]))
        self._storage.daemon.events.publish(call.namespace, "/content/delete", info)
        return {}

    async def Read(self, request: JSONObject, call: Call) -> AsyncGenerator[JSONObject]:
        size = self._storage.blob_info(call, request["digest"])["size"]
        start = max(request["offset"], 0)
        if start > size:
            raise GrpcError(Status.OUT_OF_RANGE, f"read past object length {size} bytes")
        length = min(size - start, request["size"] if request["size"] > 0 else size)
        with self._storage.blobs.path(request["digest"]).open("rb") as file:
            file.seek(start)
            for offset in range(0, length, _PIECE_BYTES):
                yield {"offset": offset, "data": file.read(min(_PIECE_BYTES, length - offset))}

    async def Status(self, request: JSONObject, call: Call) -> JSONObject:
        return {"status": self._status(self._storage.ingests.get(call.namespace, request["ref"]))}

    async def ListStatuses(self, request: JSONObject, call: Call) -> JSONObject:
        return {"statuses": select(map(self._status, self._storage.ingests.all(call.namespace)), request["filters"])}

    async def Abort(self, request: JSONObject, call: Call) -> JSONObject:
        self._end_ingest(call, request["ref"])
        return {}

    async def Write(self, requests: AsyncIterator[JSONObject], call: Call) -> AsyncGenerator[JSONObject]:
        request = await anext(requests, None)
        if request is None or not request["ref"]:
            raise InvalidArgumentError("first message must have a reference")
        ingest = self._begin(request, call)
        self._writing.add(lock := (call.namespace, ingest["ref"]))
        try:
            with (
                self._storage.using(
                    call.namespace, Resource("ingest", ingest["ref"]), Resource("content", ingest["expected"])
                ),
                await uninterrupted(asyncio.to_thread(self._open, ingest)) as writer,
            ):
                while request is not None:
                    ingest = ingest | {key: request[key] for key in ("total", "expected") if request[key]}
                    yield await self._step(request, call, ingest, writer)
                    request = None if request["action"] == "COMMIT" else await anext(requests, None)
        finally:
            self._writing.remove(lock)

    def _begin(self, request: JSONObject, call: Call) -> JSONObject:
        storage, ref = self._storage, request["ref"]
        storage.require_owner()
        if request["expected"] and self._is_present(call, checked_digest(request["expected"])):
            raise AlreadyExistsError(f"content {request['expected']}")
        if (call.namespace, ref) in self._writing:
            raise UnavailableError(f"ref {ref} locked")
        storage.hold(call, Resource("ingest", ref))
        new = {"ref": ref, "backend": f"client-{uuid.uuid4().hex}", "startedAt": storage.daemon.now(), "total": 0}
        old = storage.ingests.find(call.namespace, ref) or new
        given = {"total": request["total"] or old["total"], "expected": request["expected"]}
        ingest = {**old, **given, "isLeased": bool(call.lease)}
        storage.ingests.put(call.namespace, ref, ingest)
        return ingest

    def _open(self, ingest: JSONMapping) -> Ingest:
        """Open an ingest's file. It starts out complete if another namespace has the blob, which saves a download."""
        blobs = self._storage.blobs
        writer = blobs.ingest(ingest["backend"])
        if not writer.offset and ingest["expected"] and blobs.has(ingest["expected"], ingest["total"] or None):
            for piece in read_pieces(blobs.path(ingest["expected"])):
                writer.write(piece)
            writer.flush()
        return writer

    async def _step(self, request: JSONObject, call: Call, ingest: JSONObject, writer: Ingest) -> JSONObject:
        self._storage.ingests.get(call.namespace, ingest["ref"])  # it may have been aborted
        if request["action"] != "STAT":
            if request["offset"] not in (0, writer.offset):
                message = f"write @{request['offset']} must occur at current offset {writer.offset}"
                raise GrpcError(Status.OUT_OF_RANGE, message)
            if request["offset"] < writer.offset:
                writer.restart()
            writer.write(request["data"])
            writer.flush()
            now = self._storage.daemon.context.clock.now()  # the kernel's own stamp can lie before the write
            os.utime(self._storage.blobs.ingest_path(ingest["backend"]), (now, now))
        reply = {**self._status(ingest), "action": request["action"], "digest": writer.digest}
        if request["action"] == "COMMIT":
            await uninterrupted(self._commit(call, ingest, writer, checked_labels(request["labels"])))
        return reply

    async def _commit(self, call: Call, ingest: JSONMapping, writer: Ingest, labels: dict[str, str]) -> None:
        digest = ingest["expected"] or writer.digest
        if self._is_present(call, digest):
            self._end_ingest(call, ingest["ref"])
            raise AlreadyExistsError(f"content {digest}")
        if ingest["total"] > 0 and ingest["total"] != writer.offset:
            raise FailedPreconditionError(f"unexpected commit size {writer.offset}, expected {ingest['total']}")
        if digest != writer.digest:
            raise FailedPreconditionError(f"unexpected commit digest {writer.digest}, expected {digest}")
        with self._storage.using(call.namespace, Resource("content", digest)):
            await asyncio.to_thread(writer.commit, digest, writer.offset)
            self._storage.add_content(call, digest, labels)
        self._end_ingest(call, ingest["ref"])

    def _is_present(self, call: Call, digest: str) -> bool:
        """Whether the namespace has this blob. The caller's lease then holds it, as if the caller had written it."""
        if self._storage.content.find(call.namespace, digest) is None:
            return False
        self._storage.hold(call, Resource("content", digest))
        return True

    def _end_ingest(self, call: Call, ref: str) -> None:
        self._storage.delete_ingest(call.namespace, ref)
        self._storage.release(call, Resource("ingest", ref))

    def _status(self, ingest: JSONObject) -> JSONObject:
        try:
            file = self._storage.blobs.ingest_path(ingest["backend"]).stat()
        except FileNotFoundError:
            return {**ingest, "updatedAt": ingest["startedAt"]}
        updated = timestamp(file.st_mtime) if file.st_size else ingest["startedAt"]
        return {**ingest, "offset": file.st_size, "updatedAt": updated}

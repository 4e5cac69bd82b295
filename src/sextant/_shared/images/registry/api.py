"""The distribution API's routes under ``/v2/``, for authenticated callers."""

import asyncio
import re
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path
from urllib.parse import unquote, urlencode

import orjson

from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.manifest import (
    INDEX_TYPES,
    MANIFEST_TYPES,
    MAX_MANIFEST_BYTES,
    OCI_INDEX,
    describe_referrer,
    parse_manifest,
    write_index,
)
from sextant._shared.images.oci.reference import is_digest, is_path, is_tag
from sextant._shared.images.registry.audit import AuditLog
from sextant._shared.images.registry.errors import ProtocolError
from sextant._shared.images.registry.node import PREFIX, NodeImages, NodeRepository
from sextant._shared.images.registry.storage import Storage, StoredRepository
from sextant._shared.images.registry.uploads import Uploads
from sextant._shared.wire.http.messages import BodyTooLargeError, Request, Response

_ROUTE = re.compile(r"/v2/(.{1,512}?)/(blobs/uploads|blobs|manifests|referrers|tags(?=/list$))/([^/]*)")
_RANGE = re.compile(r"bytes=([0-9]{0,18})-([0-9]{0,18})")
_JSON = ("content-type", "application/json")
_DIGEST = "docker-content-digest"
_PIECE_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class _Call:
    request: Request
    user: str
    repository: StoredRepository
    target: str

    def record(self, digest: str, tag: str = "") -> dict[str, str]:
        who = {"user": self.user, "address": self.request.peer.address}
        return who | {"repository": self.repository.name, "digest": digest} | ({"tag": tag} if is_tag(tag) else {})


class DistributionAPI:
    def __init__(self, storage: Storage, uploads: Uploads, audit: AuditLog, node: NodeImages | None = None) -> None:
        self._node = node
        self._storage = storage
        self._uploads = uploads
        self._audit = audit
        self._changing = threading.Lock()
        # The blobs that the last collection found unused, and that nobody has asked for since.
        self._unused: set[str] = set()
        self._routes: dict[tuple[str, str], Callable[[_Call], Awaitable[Response]]] = {
            ("GET", "manifests"): self._get_manifest,
            ("PUT", "manifests"): self._put_manifest,
            ("DELETE", "manifests"): self._delete_manifest,
            ("GET", "blobs"): self._get_blob,
            ("DELETE", "blobs"): self._delete_blob,
            ("POST", "blobs/uploads"): self._begin_upload,
            ("GET", "blobs/uploads"): self._get_upload,
            ("PATCH", "blobs/uploads"): self._continue_upload,
            ("PUT", "blobs/uploads"): self._finish_upload,
            ("DELETE", "blobs/uploads"): self._cancel_upload,
            ("GET", "referrers"): self._list_referrers,
            ("GET", "tags"): self._list_tags,
        }

    async def answer(self, request: Request, user: str) -> Response:
        method = "GET" if request.method == "HEAD" else request.method
        if method == "GET" and request.path in ("/v2", "/v2/"):
            return Response(200, [_JSON], b"{}")
        if method == "GET" and request.path == "/v2/_catalog":
            names = {*self._storage.names(), *(self._node.names() if self._node else ())}
            return _page(request, "repositories", sorted(names))
        found = _ROUTE.fullmatch(unquote(request.path))
        if found is None or (method, found[2]) not in self._routes:
            raise ProtocolError(405 if found else 404, "UNSUPPORTED", "the operation is unsupported")
        if self._node and method != "GET" and found[1].startswith(PREFIX):
            raise ProtocolError(403, "DENIED", f"the images below {PREFIX} are the node's, and can only be pulled")
        return await self._routes[method, found[2]](_Call(request, user, self._storage.repository(found[1]), found[3]))

    def collect_garbage(self, keep: int, in_use: Collection[str] = ()) -> None:
        """Garbage-collect the registry: delete old manifests and unused blobs. Blocks.

        Of the manifests that a tag previously pointed to, the last ``keep`` are kept. A blob is deleted only if it was
        also unused in the previous run, which spares the blobs of a push whose manifest has not arrived yet.
        The manifests ``in_use`` stay too.
        """
        with self._changing:
            try:
                for repository in map(self._storage.repository, self._storage.names()):
                    for digest in repository.superseded(keep, in_use):
                        self._audit.append("expire", {"repository": repository.name, "digest": digest})
                        repository.delete_manifest(digest)
                    repository.trim_histories(keep, in_use)
            finally:  # also on a full disk: unlike an audit record, this needs no space
                unused = self._storage.unused_blobs()
                doomed = unused & self._unused
                self._unused = unused - doomed
                self._storage.delete_blobs(doomed)

    def _source(self, call: _Call) -> StoredRepository | NodeRepository:
        name = call.repository.name
        return self._node.repository(name) if self._node and name.startswith(PREFIX) else call.repository

    async def _change(self, action: str, record: dict[str, str], change: Callable[[], None]) -> None:
        """Durably append ``action`` and ``record`` to the audit log, then call ``change``.

        The log therefore has every change, in order.
        """

        def run() -> None:
            with self._changing:
                self._audit.append(action, record)
                change()

        await asyncio.to_thread(run)

    async def _get_manifest(self, call: _Call) -> Response:
        found, data = self._source(call).read_manifest(call.target)
        if call.request.method == "GET":
            self._audit.append("pull", call.record(found.digest, call.target), durable=False)
        headers = [("content-type", found.media_type), (_DIGEST, found.digest), ("etag", f'"{found.digest}"')]
        if pushed := call.repository.push_time(call.target):
            headers.append(("last-modified", formatdate(pushed, usegmt=True)))
        return Response(200, headers, data)

    async def _put_manifest(self, call: _Call) -> Response:
        try:
            data = await call.request.body(MAX_MANIFEST_BYTES)
            manifest = parse_manifest(data, call.request.headers.get("content-type"))
            subject, entry = describe_referrer(data, manifest.media_type)
        except BodyTooLargeError as problem:
            raise ProtocolError(413, "MANIFEST_INVALID", f"a manifest may have {MAX_MANIFEST_BYTES} bytes") from problem
        except ImageError as problem:
            raise ProtocolError(400, "MANIFEST_INVALID", str(problem)) from problem
        if entry.media_type not in (*MANIFEST_TYPES, *INDEX_TYPES):
            raise ProtocolError(400, "MANIFEST_INVALID", f"unknown mediaType {entry.media_type!r}")
        tag = call.target if is_tag(call.target) else ""
        if not tag and call.target != entry.digest:
            raise ProtocolError(
                400, "DIGEST_INVALID", f"{call.target!r} is neither a tag nor the digest {entry.digest}"
            )
        await asyncio.to_thread(call.repository.check_complete, manifest)
        record = call.record(entry.digest, tag) | ({"subject": subject} if subject else {})

        def put() -> None:
            call.repository.check_complete(manifest)  # again: a collection may have come between
            call.repository.put_manifest(data, entry, subject, tag)

        await self._change("push", record, put)
        headers = [("location", f"/v2/{call.repository.name}/manifests/{entry.digest}"), (_DIGEST, entry.digest)]
        return Response(201, headers + ([("oci-subject", subject)] if subject else []))

    async def _delete_manifest(self, call: _Call) -> Response:
        record = call.record(call.repository.manifest(call.target).digest, call.target)
        await self._change("delete", record, lambda: call.repository.delete_manifest(call.target))
        return Response(202)

    async def _get_blob(self, call: _Call) -> Response:
        self._unused.discard(call.target)
        path = self._source(call).blob(call.target)
        return file_response(call.request, path, [("content-type", "application/octet-stream"), (_DIGEST, call.target)])

    async def _delete_blob(self, call: _Call) -> Response:
        call.repository.blob(call.target)
        await self._change("delete-blob", call.record(call.target), lambda: call.repository.unlink_blob(call.target))
        return Response(202)

    async def _begin_upload(self, call: _Call) -> Response:
        mount, source = _parameter(call.request, "mount"), _parameter(call.request, "from")
        if is_digest(mount) and is_path(source) and self._storage.repository(source).has_blob(mount):
            return await self._add_blob(call, mount)
        upload = self._uploads.begin(call.repository.name)
        if not _parameter(call.request, "digest"):
            return Response(202, upload.headers)
        try:
            return await self._finish_upload(_Call(call.request, call.user, call.repository, upload.id))
        finally:
            self._uploads.end(upload)

    async def _get_upload(self, call: _Call) -> Response:
        with self._uploads.hold(call.repository.name, call.target) as upload:
            return Response(204, upload.headers)

    async def _continue_upload(self, call: _Call) -> Response:
        with self._uploads.hold(call.repository.name, call.target) as upload:
            await upload.receive(call.request)
            return Response(202, upload.headers)

    async def _finish_upload(self, call: _Call) -> Response:
        digest = _parameter(call.request, "digest")
        with self._uploads.hold(call.repository.name, call.target) as upload:
            await upload.receive(call.request)
            try:
                await upload.commit(digest)
            finally:
                self._uploads.end(upload)
        return await self._add_blob(call, digest)

    async def _cancel_upload(self, call: _Call) -> Response:
        with self._uploads.hold(call.repository.name, call.target) as upload:
            self._uploads.end(upload)
        return Response(204)

    async def _add_blob(self, call: _Call, digest: str) -> Response:
        self._unused.discard(digest)
        await self._change("push-blob", call.record(digest), lambda: call.repository.link_blob(digest))
        return Response(201, [("location", f"/v2/{call.repository.name}/blobs/{digest}"), (_DIGEST, digest)])

    async def _list_referrers(self, call: _Call) -> Response:
        wanted = _parameter(call.request, "artifactType").replace(" ", "+")
        found = await asyncio.to_thread(call.repository.referrers, call.target)
        headers = [("content-type", OCI_INDEX)] + ([("oci-filters-applied", "artifactType")] if wanted else [])
        return Response(
            200, headers, write_index(descriptor for descriptor in found if wanted in ("", descriptor.artifact_type))
        )

    async def _list_tags(self, call: _Call) -> Response:
        return _page(call.request, "tags", self._source(call).tags(), name=call.repository.name)


def _parameter(request: Request, name: str) -> str:
    return request.query().get(name, [""])[0]


def _page(request: Request, key: str, names: list[str], **fields: str) -> Response:
    count, last = _parameter(request, "n") or str(len(names)), _parameter(request, "last")
    if not re.fullmatch(r"[0-9]{1,18}", count):
        raise ProtocolError(400, "PAGINATION_NUMBER_INVALID", f"n={count!r} is not a number of results")
    rest = [name for name in names if name > last]
    page, headers = rest[: int(count)], [_JSON]
    if 0 < len(page) < len(rest):
        headers.append(("link", f'<{request.path}?{urlencode({"n": count, "last": page[-1]})}>; rel="next"'))
    return Response(200, headers, orjson.dumps({**fields, key: page}))


def file_response(request: Request, path: Path, headers: list[tuple[str, str]]) -> Response:
    """Return a file that never changes, or the range of it that the request asks for."""
    size = path.stat().st_size
    span = _span(request.headers.get("range"), size)
    start, end = span or (0, size)
    headers = [*headers, ("content-length", str(end - start)), ("accept-ranges", "bytes")]
    headers += [("content-range", f"bytes {start}-{end - 1}/{size}")] if span else []
    return Response(206 if span else 200, headers, file_pieces(path, start, end))


def _span(header: str, size: int) -> tuple[int, int] | None:
    """Parse an HTTP ``Range`` header with a single range into start and end.

    For any other header return None, which serves the whole blob, as HTTP allows.
    """
    found = _RANGE.fullmatch(header)
    if found is None or not any(found.groups()):
        return None
    first, last = found.groups()
    start = int(first) if first else max(size - int(last), 0)
    end = min(int(last) + 1, size) if first and last else size
    if start >= end:
        raise ProtocolError(416, "RANGE_INVALID", f"the blob has {size} bytes", ("content-range", f"bytes */{size}"))
    return start, end


async def file_pieces(path: Path, start: int, end: int) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        file.seek(start)
        for offset in range(start, end, _PIECE_BYTES):
            yield await asyncio.to_thread(file.read, min(_PIECE_BYTES, end - offset))

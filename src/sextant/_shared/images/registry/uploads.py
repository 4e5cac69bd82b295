"""Blob upload sessions. They expire when idle and do not survive a restart."""

import asyncio
import re
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError
from sextant._shared.images.registry.errors import ProtocolError
from sextant._shared.wire.http.messages import Request

MAX_UPLOADS = 256
IDLE_SECONDS = 900.0
_RANGE = re.compile(r"(?:bytes[ =])?([0-9]{1,18})-([0-9]{1,18})")


class Upload:
    def __init__(self, repository: str, content: ContentStore, max_bytes: int, now: float) -> None:
        self.id = str(uuid.uuid4())
        self.repository = repository
        self.idle_since: float | None = now
        self._max_bytes = max_bytes
        self._stack = ExitStack()
        self._stack.callback((content.ingests / self.id).unlink, missing_ok=True)
        self._ingest = self._stack.enter_context(content.ingest(self.id))

    @property
    def headers(self) -> list[tuple[str, str]]:
        return [
            ("location", f"/v2/{self.repository}/blobs/uploads/{self.id}"),
            ("range", f"0-{max(self._ingest.offset - 1, 0)}"),
            ("docker-upload-uuid", self.id),
        ]

    async def receive(self, request: Request) -> None:
        """Append the request's body. With a ``Content-Range``, it must be exactly those bytes, both ends included."""
        end, text = None, request.headers.get("content-range")
        if text:
            span = _RANGE.match(text)
            if span is None or int(span[1]) != self._ingest.offset:
                raise self._bad_range(f"Content-Range {text!r} does not begin at byte {self._ingest.offset}")
            end, length = int(span[2]) + 1, request.headers.get("content-length")
            if length and self._ingest.offset + int(length) != end:
                raise self._bad_range(f"Content-Range {text!r} does not describe a chunk of {length} bytes")
        async for piece in request.body_stream:
            if self._ingest.offset + len(piece) > self._max_bytes:
                self._ingest.restart()
                raise ProtocolError(413, "SIZE_INVALID", f"a blob may have {self._max_bytes} bytes")
            self._ingest.write(piece)
        if end not in (None, self._ingest.offset):  # a body without a length: the client goes on from the Range header
            raise self._bad_range(f"Content-Range {text!r} does not end at byte {self._ingest.offset - 1}")

    def _bad_range(self, message: str) -> ProtocolError:
        return ProtocolError(416, "BLOB_UPLOAD_INVALID", message, *self.headers)

    async def commit(self, digest: str) -> None:
        try:
            await asyncio.to_thread(self._ingest.commit, digest, self._ingest.offset)
        except ImageError as problem:
            raise ProtocolError(400, "DIGEST_INVALID", str(problem)) from problem

    def close(self) -> None:
        self._stack.close()


class Uploads:
    def __init__(self, content: ContentStore, clock: Clock, max_bytes: int) -> None:
        self._content = content
        self._clock = clock
        self._max_bytes = max_bytes
        self._open: dict[str, Upload] = {}

    def expire(self) -> None:
        """End the uploads that have been idle for too long, and delete what they have received."""
        now = self._clock.monotonic()
        for open_upload in list(self._open.values()):
            if open_upload.idle_since is not None and now - open_upload.idle_since > IDLE_SECONDS:
                self.end(open_upload)

    def begin(self, repository: str) -> Upload:
        self.expire()
        if len(self._open) >= MAX_UPLOADS:
            raise ProtocolError(429, "TOOMANYREQUESTS", f"{MAX_UPLOADS} uploads are under way")
        upload = Upload(repository, self._content, self._max_bytes, self._clock.monotonic())
        self._open[upload.id] = upload
        return upload

    @contextmanager
    def hold(self, repository: str, upload_id: str) -> Iterator[Upload]:
        """Lock an upload session for one request."""
        upload = self._open.get(upload_id)
        if upload is None or upload.repository != repository:
            raise ProtocolError(404, "BLOB_UPLOAD_UNKNOWN", f"blob upload unknown to registry: {upload_id}")
        if upload.idle_since is None:
            raise ProtocolError(
                416, "BLOB_UPLOAD_INVALID", "another request is writing to this upload", *upload.headers
            )
        upload.idle_since = None
        try:
            yield upload
        finally:
            upload.idle_since = self._clock.monotonic()

    def end(self, upload: Upload) -> None:
        self._open.pop(upload.id, None)
        upload.close()

    def close(self) -> None:
        for upload in list(self._open.values()):
            self.end(upload)

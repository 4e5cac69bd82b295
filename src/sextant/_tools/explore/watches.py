"""Watch streams whose events can be delayed, or dropped with 410 Gone."""

from collections.abc import Callable

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf import watch_frame
from sextant._shared.wire.http.messages import BodyStream, SharedChunk


def failure(code: int, reason: str, message: str) -> JSONObject:
    """Return a Status without ``retryAfterSeconds``, so that client libraries hand the error to their caller."""
    head = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
    return head | {"message": message, "reason": reason, "code": code}


class WatchStream:
    """A ``BodyStream`` between the API server and a watcher. It never reorders events, or drops one silently."""

    def __init__(self, client: BodyStream, resource: str, *, is_protobuf: bool) -> None:
        self.resource = resource
        self._client, self._is_protobuf = client, is_protobuf
        self._held: list[bytes] | None = None

    def hold(self) -> None:
        self._held = self._held or []

    def release(self) -> None:
        held, self._held = self._held, None
        for event in held or ():
            self._client.write(event)

    def expire(self) -> bool:
        """End the watch with 410 Gone if events are held, and return whether any were."""
        held, self._held = self._held, None
        if held:
            gone = failure(410, "Expired", "too old resource version")
            line = orjson.dumps({"type": "ERROR", "object": gone}) + b"\n"
            self._client.write(watch_frame("ERROR", gone) if self._is_protobuf else line)
            self._client.close()
        return bool(held)

    @property
    def pending(self) -> int:
        return self._client.pending

    @property
    def is_closed(self) -> bool:
        return self._client.is_closed

    def write(self, data: bytes) -> None:
        if self._held is None:
            self._client.write(data)
        elif data:
            self._held.append(data)

    def write_shared(self, chunk: SharedChunk) -> None:
        self.write(chunk.payload)

    async def drain(self) -> None:
        await self._client.drain()

    def close(self) -> None:
        self._client.close()

    def abort(self) -> None:
        self._client.abort()

    def on_closed(self, callback: Callable[[], None]) -> None:
        self._client.on_closed(callback)

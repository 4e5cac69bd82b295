"""The client side of a watch: a stream of newline-delimited JSON events."""

from collections import deque
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Self, overload

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.kube.client.generics import ObjectT_co
from sextant._shared.wire.http.messages import ClientStream, TransportError

if TYPE_CHECKING:

    class _WatchEvent(NamedTuple, Generic[ObjectT_co]):
        type: str
        object: ObjectT_co

    class WatchEvent(_WatchEvent[ObjectT_co], Generic[ObjectT_co]):
        """A watch event of type ADDED, MODIFIED, DELETED, BOOKMARK or ERROR. For ERROR, the object is a Status."""

        # A dict literal is a JSONObject, not a dict of the values that it happens to have.
        @overload
        def __new__(cls, type: str, object: JSONObject) -> WatchEvent[JSONObject]: ...
        @overload
        def __new__(cls, type: str, object: ObjectT_co) -> Self: ...
        def __new__(cls, type: str, object: Any) -> Any: ...  # noqa: A002

else:

    class WatchEvent(NamedTuple):  # like any tuple, it takes a type argument
        """A watch event of type ADDED, MODIFIED, DELETED, BOOKMARK or ERROR. For ERROR, the object is a Status."""

        type: str
        object: JSONObject


class Watch(Generic[ObjectT_co]):
    """An open watch, as an async iterator of events.

    Iteration stops when the server closes the stream cleanly and raises ``TransportError`` if it breaks.
    ``last_activity`` is the monotonic time of the last received bytes, the only way to detect a dead connection.
    """

    def __init__(self, stream: ClientStream, clock: Clock) -> None:
        self._stream = stream
        self._clock = clock
        self._splitter = LineSplitter()
        self._pending: deque[WatchEvent[Any]] = deque()
        self.last_activity = clock.monotonic()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent[ObjectT_co]:
        """Return the next event. A new iteration continues where the previous one stopped."""
        if not self._pending and not await self._read():
            raise StopAsyncIteration
        return self._pending.popleft()

    async def batches(self) -> AsyncIterator[list[WatchEvent[ObjectT_co]]]:
        """Yield watch events in batches, each holding the events that arrived together."""
        while self._pending or await self._read():
            batch = list(self._pending)
            self._pending.clear()
            yield batch

    async def _read(self) -> bool:
        """Wait for at least one event; False at the end of the stream."""
        while not self._pending:
            piece = await self._stream.read()
            if not piece:
                return False
            self.last_activity = self._clock.monotonic()
            for line in self._splitter.feed(piece):
                if line.strip():
                    self._pending.append(_parse(line))
        return True

    async def close(self) -> None:
        await self._stream.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _parse(line: bytes) -> WatchEvent:
    try:
        document = orjson.loads(line)
    except orjson.JSONDecodeError as exc:
        raise TransportError(f"undecodable watch event: {line[:200]!r}", sent=True) from exc
    return WatchEvent(document["type"], document["object"])

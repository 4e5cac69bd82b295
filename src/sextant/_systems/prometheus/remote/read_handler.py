"""The remote read endpoint."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from google.protobuf.message import DecodeError

from sextant._shared.promlib.model.labels import Matcher, MatchOp
from sextant._shared.promlib.prompb import V1
from sextant._shared.wire.http.messages import BodyTooLargeError, Request, Response
from sextant._shared.wire.proto.codec import length_delimited
from sextant._systems.prometheus.model.samples import SeriesGroup
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.remote.compression import LARGEST_BODY, pack, unpack
from sextant._systems.prometheus.remote.read_response import (
    SAMPLES,
    STREAMED_CHUNKS,
    TooManySamplesError,
    encode_result,
    encode_series,
    sorted_frames,
)
from sextant._systems.prometheus.streaming import stream_of

OPERATORS: Final = (MatchOp.EQUAL, MatchOp.NOT_EQUAL, MatchOp.REGEX, MatchOp.NOT_REGEX)
"""Matcher operators, indexed by their protobuf enum value."""
MAX_SAMPLES: Final = 50_000_000
MAX_AT_ONCE: Final = 10
STREAM_TYPE: Final = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse"
_FORMS: Final = {SAMPLES: "SAMPLES", STREAMED_CHUNKS: "STREAMED_XOR_CHUNKS"}


class ReadHandler:
    """The handler of ``/api/v1/read``.

    ``external_labels`` are added to every returned series, and matchers on them also select the stored series, which
    lack them.
    """

    def __init__(
        self,
        storage: Queryable,
        external_labels: Callable[[], Mapping[str, str]],
        *,
        max_samples: int = MAX_SAMPLES,
        max_concurrency: int = MAX_AT_ONCE,
    ) -> None:
        self._storage = storage
        self._external_labels = external_labels
        self._max_samples = max_samples
        self._gate = asyncio.Semaphore(max_concurrency)

    async def __call__(self, request: Request) -> Response:
        """Handle one remote read request."""
        try:
            message = V1["ReadRequest"].FromString(unpack(await request.body(LARGEST_BODY)))
            form = _form(message.accepted_response_types)
            external = dict(self._external_labels())
            queries = [(_matchers(query.matchers, external), query) for query in message.queries]
        except BodyTooLargeError:
            return _refusal(413, f"request body exceeds the {LARGEST_BODY} bytes limit")
        except (DecodeError, ValueError) as error:
            return _refusal(400, str(error))
        if form == STREAMED_CHUNKS:
            return Response(200, [("content-type", STREAM_TYPE)], self._stream(queries, external))
        async with self._gate:
            return await asyncio.to_thread(self._samples, queries, external)

    def _samples(self, queries: Sequence[tuple[list[Matcher], Any]], external: Mapping[str, str]) -> Response:
        try:
            results = [
                encode_result(self._select(matchers, query), external, self._max_samples) for matchers, query in queries
            ]
        except TooManySamplesError as error:
            return _refusal(400, str(error))
        body = pack(b"".join(length_delimited(b"\x0a", result) for result in results))
        return Response(200, [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")], body)

    async def _stream(
        self, queries: Sequence[tuple[list[Matcher], Any]], external: Mapping[str, str]
    ) -> AsyncIterator[bytes]:
        async with self._gate:
            for number, (matchers, query) in enumerate(queries):
                series = await asyncio.to_thread(encode_series, self._select(matchers, query), external)
                async for piece in stream_of(sorted_frames(series, number)):
                    yield piece

    def _select(self, matchers: Sequence[Matcher], query: Any) -> Iterable[SeriesGroup]:
        """Query the storage lazily, so that the query runs in the consuming thread."""
        yield from self._storage.select(matchers, query.start_timestamp_ms, query.end_timestamp_ms)


def _form(accepted: Sequence[int]) -> int:
    """Return the first supported one of the remote read response types that a client accepts.

    An empty list selects ``SAMPLES``.

    Raises:
        ValueError: none is supported.

    """
    if not accepted:
        return SAMPLES
    for form in accepted:
        if form in _FORMS:
            return form
    raise ValueError(
        f"server does not support any of the requested response types: {list(accepted)}; supported: {_FORMS}"
    )


def _matchers(messages: Sequence[Any], external: Mapping[str, str]) -> list[Matcher]:
    """Convert protobuf matchers to storage matchers.

    The ``external`` labels are not stored, so an equality matcher for one becomes a matcher for the empty value.

    Raises:
        ValueError: an operator or regular expression is invalid.

    """
    found: list[Matcher] = []
    for message in messages:
        if not 0 <= message.type < len(OPERATORS):
            raise ValueError("invalid matcher type")
        operator = OPERATORS[message.type]
        is_external = operator is MatchOp.EQUAL and external.get(message.name) == message.value
        found.append(Matcher(message.name, operator, "" if is_external else message.value))
    return found


def _refusal(status: int, text: str) -> Response:
    return Response(status, [("content-type", "text/plain; charset=utf-8")], f"{text}\n".encode())

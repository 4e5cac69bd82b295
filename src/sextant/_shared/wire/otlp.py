"""Exports the process's own trace spans to a collector over OTLP/HTTP. It uses JSON, so protobuf is not needed."""

import asyncio
import secrets
from collections import deque
from contextlib import ExitStack
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

import orjson

from sextant._shared.foundation import tracing
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError

_MAX_WAITING: Final = 2048
_BATCH_SECONDS: Final = 0.25
_TIMEOUT_SECONDS: Final = 10
_STATUS_ERROR: Final = 2


class SpanExporter:
    """A best-effort span exporter. It never blocks, and drops spans while the collector is slow or unreachable."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self._client = HttpClient(f"{parts.scheme}://{parts.netloc}")
        self._path = parts.path.rstrip("/") or "/v1/traces"
        self._waiting: deque[tracing.Span] = deque(maxlen=_MAX_WAITING)
        self._arrived = asyncio.Event()
        self._recording = ExitStack()

    async def start(self, host: Host) -> None:
        self._recording.enter_context(tracing.recording(self._record))
        host.spawn(self._export(host), name="spans")

    async def stop(self) -> None:
        self._recording.close()
        await self._client.close()

    def _record(self, span: tracing.Span) -> None:
        self._waiting.append(span)
        self._arrived.set()

    async def _export(self, host: Host) -> None:
        last_problem = ""
        while True:
            await self._arrived.wait()
            await host.clock.sleep(_BATCH_SECONDS)
            body = orjson.dumps({"resourceSpans": [_encoded(span) for span in self._waiting]})
            self._waiting.clear()
            self._arrived.clear()
            problem = await self._post(body)
            if problem and not last_problem:
                host.logger.info("spans are dropped until the collector accepts them: %s", problem)
            last_problem = problem

    async def _post(self, body: bytes) -> str:
        """Send one export request to the collector. Returns a description of the failure, or "" on success."""
        headers = [("content-type", "application/json")]
        try:
            reply = await self._client.request(
                "POST", self._path, headers=headers, body=body, timeout_seconds=_TIMEOUT_SECONDS
            )
        except (TransportError, TimeoutError) as error:
            return str(error) or "timed out"
        return "" if reply.status == HTTPStatus.OK else f"HTTP status {reply.status}"


def _encoded(span: tracing.Span) -> JSONObject:
    encoded = {
        "traceId": secrets.token_hex(16),
        "spanId": secrets.token_hex(8),
        "name": span.name,
        "startTimeUnixNano": str(round(span.start * 1e9)),
        "endTimeUnixNano": str(round(span.end * 1e9)),
        "attributes": _attributes(span.attributes),
        "status": {"code": _STATUS_ERROR, "message": span.error} if span.error else {},
    }
    return {
        "resource": {"attributes": _attributes({"service.name": span.service})},
        "scopeSpans": [{"scope": {"name": "sextant"}, "spans": [encoded]}],
    }


def _attributes(values: dict[str, str]) -> list[JSONObject]:
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]

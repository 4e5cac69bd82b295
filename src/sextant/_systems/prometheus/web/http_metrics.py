"""``prometheus_http_*``: the requests that the server has answered, by route."""

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.instruments import Meter, exponential_buckets
from sextant._shared.wire.http.dispatch import closable
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.prometheus.web.router import API, WebRouter

_SECONDS: Final = (0.1, 0.2, 0.4, 1, 3, 8, 20, 60, 120)
_BYTES: Final = exponential_buckets(100, 10, 8)


class MeasuredRouter:
    """Records a router's requests in ``meter``. A streamed reply is timed and measured when it ends."""

    def __init__(self, router: WebRouter, meter: Meter, clock: Clock) -> None:
        self._router = router
        self._clock = clock
        self._requests = meter.counter("prometheus_http_requests_total", "HTTP requests.", "code", "handler")
        self._durations = meter.histogram(
            "prometheus_http_request_duration_seconds", "Their latency.", _SECONDS, "handler"
        )
        self._sizes = meter.histogram("prometheus_http_response_size_bytes", "Size of responses.", _BYTES, "handler")

    async def __call__(self, request: Request) -> Reply:
        began = self._clock.monotonic()
        reply = await self._router(request)
        route = self._route(request.path.removeprefix(self._router.prefix))
        self._requests.inc(str(getattr(reply, "status", 101)), route)
        if not isinstance(reply, Response):
            self._durations.observe(self._clock.monotonic() - began, route)
        elif isinstance(reply.body, bytes):
            self._observe(route, began, len(reply.body))
        else:
            reply.body = self._measured(reply.body, route, began)
        return reply

    async def _measured(self, body: AsyncIterator[bytes], route: str, began: float) -> AsyncIterator[bytes]:
        size = 0
        try:
            async with aclosing(closable(body)) as pieces:
                async for piece in pieces:
                    size += len(piece)
                    yield piece
        finally:
            self._observe(route, began, size)

    def _observe(self, route: str, began: float, size: int) -> None:
        self._durations.observe(self._clock.monotonic() - began, route)
        self._sizes.observe(size, route)

    def _route(self, path: str) -> str:
        """Return the label ``handler``. Pages and unknown paths share one, so that clients cannot add series."""
        if path in self._router.endpoints or path in self._router.handlers:
            return path
        return f"{API}/label/:name/values" if path.startswith(f"{API}/label/") else "/"

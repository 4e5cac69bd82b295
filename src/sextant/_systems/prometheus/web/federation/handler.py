"""``/federate``: the newest samples of chosen series, for another server to scrape."""

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.promlib.model.labels import Matcher
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.prometheus.model.sorting import sorted_steps
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.streaming import body_of
from sextant._systems.prometheus.web.federation.encoders import (
    Encoder,
    ProtobufEncoder,
    Sample,
    TextEncoder,
    collect,
    format_float,
)
from sextant._systems.prometheus.web.federation.newest import Newest, newest_of
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.responses import ApiError

_NEW_NAMES: Final = "escaping=allow-utf-8"
_DELIMITED: Final = "encoding=delimited"
_PROTOBUF: Final = f"application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; {_DELIMITED}"
_WEIGHT: Final = re.compile(r";q=([01](?:\.[0-9]+)?)")
_SERIES_AT_ONCE: Final = 64


class Federation:
    """The ``/federate`` handler. ``external_labels`` are added where missing; ``lookback`` is in milliseconds."""

    def __init__(
        self, source: Queryable, external_labels: Callable[[], Mapping[str, str]], lookback: int, clock: Clock
    ) -> None:
        self._source = source
        self._external_labels = external_labels
        self._lookback = lookback
        self._clock = clock

    async def __call__(self, request: Request) -> Response:
        try:
            matchers = (await Form.of(request)).matchers()
        except ApiError as error:
            return Response(400, [("content-type", "text/plain; charset=utf-8")], f"{error}\n".encode())
        now = round(self._clock.now() * 1000)
        takes_all = _NEW_NAMES in request.headers.get("accept")
        kind = f"text/plain; version={'1.0.0' if takes_all else '0.0.4'}; charset=utf-8"
        # An empty instance stops the scraping server from adding its own.
        external = sorted({"instance": "", **self._external_labels()}.items())
        encoder: Encoder = TextEncoder(external, format_float, takes_all=takes_all)
        if _prefers_protobuf(request.headers.get("accept")):
            kind, encoder = _PROTOBUF, ProtobufEncoder(external, takes_all=takes_all)
        kind += f"; {_NEW_NAMES}" if takes_all else "; escaping=underscores"
        selected = await asyncio.to_thread(self._select, matchers, now)
        body = await body_of(_encoded(selected, encoder))
        return Response(200, [("content-type", kind)], body)

    def _select(self, matcher_sets: Sequence[Sequence[Matcher]], now: int) -> list[Newest]:
        results = (self._source.select(matchers, now - self._lookback, now) for matchers in matcher_sets)
        return [newest for result in results for newest in newest_of(result)]


def _encoded(selected: list[Newest], encoder: Encoder) -> Iterator[bytes]:
    """Yield the reply in short steps: one sample for each series, sorted by name and labels."""
    by_key: dict[str, Sample] = {}
    while selected:
        labels, times, values = selected.pop()
        for rows in _steps(len(labels)):
            collect(by_key, labels[rows], times[rows], values[rows])
            yield b""
    for keys in sorted_steps(by_key):
        yield b""
        for rows in _steps(len(keys)):
            yield from encoder.encode(list(map(by_key.pop, keys[rows]))) or [b""]
    yield from encoder.finish()


def _steps(count: int) -> Iterator[slice]:
    return (slice(first, first + _SERIES_AT_ONCE) for first in range(0, count, _SERIES_AT_ONCE))


def _prefers_protobuf(accept: str) -> bool:
    offers = [offer for offer in accept.replace(" ", "").split(",") if "text/plain" in offer or _DELIMITED in offer]
    best = max(offers, key=lambda offer: float(found[1]) if (found := _WEIGHT.search(offer)) else 1.0, default="")
    return _DELIMITED in best

"""``/federate``: the newest samples of chosen series, for another server to scrape."""

import asyncio
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import accumulate, groupby
from typing import Any, Final

import numpy as np

from sextant.foundation.clock import Clock
from sextant.foundation.exposition import escape
from sextant.foundation.go.floats import format_float
from sextant.metrics.model.samples import is_absent, is_stale
from sextant.metrics.model.storage import Queryable
from sextant.metrics.promql.histograms.buckets import is_custom
from sextant.metrics.remote.histograms import fill_spans
from sextant.metrics.web.form import Form
from sextant.metrics.web.responses import ApiError
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import NAME, Labels
from sextant.prometheus.textparse.protobuf import MESSAGES
from sextant.wire.http.messages import Request, Response
from sextant.wire.proto.codec import encode_varint

_LEGACY: Final = re.compile(r"[a-zA-Z_:][a-zA-Z0-9_:]*")
_NEW_NAMES: Final = "escaping=allow-utf-8"
_DELIMITED: Final = "encoding=delimited"
_PROTOBUF: Final = f"application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; {_DELIMITED}"
_WEIGHT: Final = re.compile(r";q=([01](?:\.[0-9]+)?)")
_UNTYPED, _HISTOGRAM, _GAUGE_HISTOGRAM = 3, 4, 5
_Sample = tuple[str, Labels, int, float | Histogram]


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
        write = _text
        if _prefers_protobuf(request.headers.get("accept")):
            kind, write = _PROTOBUF, _protobuf
        kind += f"; {_NEW_NAMES}" if takes_all else "; escaping=underscores"

        def work() -> bytes:
            samples: dict[Labels, _Sample] = {}
            for matcher in matchers:
                samples |= {sample[1]: sample for sample in self._newest(matcher, now)}
            return b"".join(write(self._labelled(sorted(samples.values())), takes_all=takes_all))

        return Response(200, [("content-type", kind)], await asyncio.to_thread(work))

    def _newest(self, matchers: tuple[object, ...], now: int) -> list[_Sample]:
        found: list[_Sample] = []
        for group in self._source.select(matchers, now - self._lookback, now):  # type: ignore[arg-type]
            is_present = ~is_absent(group.values)
            for row, labels in enumerate(group.labels):
                places = np.flatnonzero(is_present[row])
                histograms = group.histograms.get(row, {})
                last = max([*places[-1:].tolist(), *histograms], default=None)
                name = dict(labels).get(NAME, "")
                if name and last is not None and not is_stale(group.values[row, last : last + 1])[0]:
                    value = histograms.get(last, float(group.values[row, last]))
                    found.append((name, labels, int(group.times[last]), value))
        return found

    def _labelled(self, samples: list[_Sample]) -> Iterator[_Sample]:
        """Add the external labels, and an empty ``instance`` that stops the scraping server from adding its own."""
        external = sorted({"instance": "", **self._external_labels()}.items())
        for name, labels, time, value in samples:
            own = {key: text for key, text in labels if key != NAME and text}
            yield name, (*own.items(), *(pair for pair in external if pair[0] not in own)), time, value


def _prefers_protobuf(accept: str) -> bool:
    offers = [offer for offer in accept.replace(" ", "").split(",") if "text/plain" in offer or _DELIMITED in offer]
    best = max(offers, key=lambda offer: float(found[1]) if (found := _WEIGHT.search(offer)) else 1.0, default="")
    return _DELIMITED in best


def _family_of(sample: _Sample) -> tuple[str, int]:
    name, _, _, value = sample
    if not isinstance(value, Histogram):
        return name, _UNTYPED
    return name, _GAUGE_HISTOGRAM if value.reset_hint is CounterResetHint.GAUGE else _HISTOGRAM


def _cumulative(histogram: Histogram) -> Iterator[tuple[float, float]]:
    """Convert a custom-bucket native histogram to classic buckets: yield each finite bound and its cumulative count."""
    bounds = histogram.custom_values
    return zip(bounds, accumulate(histogram.positive.get(place, 0.0) for place in range(len(bounds))), strict=True)


def _text(samples: Iterable[_Sample], *, takes_all: bool) -> Iterator[bytes]:
    """Yield samples in the text exposition format, which cannot represent exponential histograms.

    Those are omitted. ``takes_all`` tells whether the client accepts UTF-8 names.
    """
    told = (sample for sample in samples if not isinstance(sample[3], Histogram) or is_custom(sample[3]))
    for (name, kind), members in groupby(told, _family_of):
        yield f"# TYPE {_name(name, takes_all=takes_all)} {'untyped' if kind == _UNTYPED else 'histogram'}\n".encode()
        for _, labels, time, value in members:
            for suffix, pairs, number in _floats(labels, value):
                shown = _name(name + suffix, takes_all=takes_all)
                written = ",".join(f'{_name(key, takes_all=takes_all)}="{escape(text)}"' for key, text in pairs)
                series = f"{{{shown},{written}}}" if shown.startswith('"') else f"{shown}{{{written}}}"
                yield f"{series} {format_float(number)} {time}\n".encode()


def _floats(labels: Labels, value: float | Histogram) -> Iterator[tuple[str, Labels, float]]:
    if not isinstance(value, Histogram):
        yield "", labels, value
        return
    for bound, count in (*_cumulative(value), (math.inf, value.count)):
        yield "_bucket", (*labels, ("le", format_float(bound))), count
    yield "_sum", labels, value.sum
    yield "_count", labels, value.count


def _protobuf(samples: Iterable[_Sample], *, takes_all: bool) -> Iterator[bytes]:
    def shown(name: str) -> str:
        return name if takes_all else _name(name, takes_all=False)

    for (name, kind), members in groupby(samples, _family_of):
        family = MESSAGES["MetricFamily"](name=shown(name), type=kind)
        for _, labels, time, value in members:
            pairs = [{"name": shown(key), "value": text} for key, text in labels]
            metric = family.metric.add(label=pairs, timestamp_ms=time)
            if isinstance(value, Histogram):
                _fill_histogram(value, metric.histogram)
            else:
                metric.untyped.value = value
        yield encode_varint(family.ByteSize()) + family.SerializeToString()


def _fill_histogram(histogram: Histogram, message: Any) -> None:
    message.sample_count_float, message.sample_sum = histogram.count, histogram.sum
    if is_custom(histogram):
        for bound, count in _cumulative(histogram):
            message.bucket.add(upper_bound=bound, cumulative_count_float=count)
        return
    message.schema, message.zero_threshold = histogram.schema, histogram.zero_threshold
    message.zero_count_float = histogram.zero_count
    fill_spans(histogram.positive, message.positive_span, message.positive_count)
    fill_spans(histogram.negative, message.negative_span, message.negative_count)


def _name(name: str, *, takes_all: bool) -> str:
    if _LEGACY.fullmatch(name):
        return name
    return f'"{escape(name)}"' if takes_all else re.sub(r"[^a-zA-Z0-9_:]|^(?=\d)", "_", name)

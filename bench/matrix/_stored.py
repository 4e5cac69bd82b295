"""The samples that queries read: 35 minutes from ten targets, each scraped at its own offset.

Every seventh series has a counter reset. Of ``both``, the series with code 200 are floats, those with 404 are native
histograms, and those with 500 turn from floats into histograms halfway.
"""

import contextlib
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from bench.matrix import _samples as samples
from bench.matrix._ingestion import WRITE
from bench.matrix._remote_write import encode_labels, headers, sample
from bench.matrix._runner import IS_SMOKE, Group, Measure, Outcome, settled, sized
from bench.matrix._samples import BOUNDS, KINDS, START, field
from bench.matrix._servers import Pair, ask, metrics_servers
from bench.matrix._shapes import Shape
from sextant._shared.promlib.prompb import V1
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.tsdb.storage import MAINTENANCE_SECONDS

INTERVAL, SCRAPES = 15, 140
END = START + INTERVAL * SCRAPES
_TARGETS = 10
_IDLE_SECONDS = 0.1
_SERIES = {"floats": 1000, "histograms": 200, "both": 300, "churn": 200, "exemplars": 50}


def window(step: int) -> dict[str, int]:
    """Return a range query's 100 evaluation times, which move with each repetition."""
    start = START + 300 + step * 7 % 300
    return {"start": start, "end": start + 99 * INTERVAL, "step": INTERVAL}


def group_of(
    rows: Mapping[str, Any],
    measure: Callable[[Pair, Any], Awaitable[Outcome]],
    flags: Callable[[], Sequence[str]] = tuple,
) -> Group:
    """Return a group whose servers get the samples before its first row."""

    @contextlib.asynccontextmanager
    async def start(_rows: Sequence[Any]) -> AsyncIterator[Measure]:
        is_loaded = False

        async def load_and_measure(row: Any, shape: Shape) -> Outcome:
            nonlocal is_loaded
            if not is_loaded:
                await _load(servers, shape)
                is_loaded = True
            return await measure(servers, row)

        async with metrics_servers(({}, {}), *flags()) as servers:
            yield load_and_measure

    return Group(start, rows, shared_data="samples")


async def _load(servers: Pair, shape: Shape) -> None:
    for scrape in range(SCRAPES):
        for server in servers:
            await ask(server.client, WRITE, _request(scrape, shape), headers("1.0"))
    while not IS_SMOKE:  # writing and compacting these samples' blocks is no part of any query
        before = servers[0].cpu
        await settled(servers, MAINTENANCE_SECONDS)
        if servers[0].cpu - before < _IDLE_SECONDS:
            return


@lru_cache(4 * SCRAPES)
def _request(scrape: int, shape: Shape) -> bytes:
    return pack(b"".join(field(1, series) for series in _series(scrape, shape)))


def _target(series: int) -> dict[str, str]:
    return {"job": "shop", "instance": f"host-{series % _TARGETS}"}


@lru_cache(1 << 16)
def _labels(name: str, series: int, shape: Shape, **more: str) -> bytes:
    return encode_labels({"__name__": name, **samples.labels_of(series, shape), **_target(series), **more})


def _float(step: int, value: float) -> bytes:
    return field(2, V1["Sample"](value=value, timestamp=(START + step) * 1000).SerializeToString())


def _series(scrape: int, shape: Shape) -> Iterator[bytes]:
    first = scrape * INTERVAL
    for name, count in _SERIES.items():
        usual = KINDS.get(name, KINDS["floats"])
        for series in samples.series_at(scrape // 3, sized(count), usual):
            has_turned = (False, True, scrape >= SCRAPES // 2)[series % 3]
            kind = KINDS["native"] if name == "histograms" or (name == "both" and has_turned) else usual
            reset_at = 0 if series % 7 else 400 + series % 1000
            step = first + series % _TARGETS
            yield _labels(name, series, shape) + sample("1.0", kind.shaped(shape), step, series, reset_at)
    for series in range(sized(1000) // (len(BOUNDS) + 1)):
        step = first + series % _TARGETS
        counts = itertools.accumulate(samples.classic_buckets_of(step, series))
        for bound, count in zip((*BOUNDS, "+Inf"), counts, strict=True):
            yield _labels("classic_bucket", series, shape, le=str(bound)) + _float(step, count)
    for target in range(_TARGETS):
        labels = {"__name__": "target_info", "zone": f"zone-{target % 3}", **_target(target)}
        yield encode_labels(labels) + _float(first + target, 1)

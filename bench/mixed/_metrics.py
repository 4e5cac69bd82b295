"""The metrics server's large replies and cold starts, beside Prometheus. Every reply must equal Prometheus'."""

import asyncio
import contextlib
import gzip
import pickle
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from functools import partial
from urllib.parse import urlencode

import numpy as np
import orjson

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench.mixed._prober import Ask, probing
from bench.prometheus._data import INTERVAL
from bench.prometheus._fleet import first_rules
from bench.prometheus._fleet_samples import History
from bench.prometheus._ingestion import adoption_of_scrapes
from bench.prometheus._servers import (
    BESIDE,
    COMMANDS,
    OURS,
    PEER,
    PROMETHEUS,
    Server,
    Targets,
    result,
    scaled,
    serving,
)
from sextant._shared.promlib.model.labels import NAME, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.remote.read_response import LARGEST_FRAME, STREAMED_CHUNKS, read_stream

SAMPLES = 60
TARGETS = 50
HEAVY_SECONDS = 4
"""For how long a heavy request is repeated."""
_ALL = '{job="app"}'
_LOOKBACK = "--query.lookback-delta=10m"
"""Keeps the last samples in ``/federate`` until the scenario ends."""


def _histories(end: int) -> list[History]:
    """Return targets of which three in five series are counters, and the others constant. Some scrapes are late."""
    random, count = np.random.default_rng(1), scaled(1000)
    histories = []
    for target in range(TARGETS):
        own = {"job": "app", "instance": f"host-{target}:9100", "zone": f"zone-{target % 10}"}
        series = [
            labels_of({NAME: f"app_{n // 25}_total", "code": str(200 + n % 5), "path": f"/api/{n // 5 % 5}", **own})
            for n in range(count)
        ]
        times = end + np.arange(-SAMPLES, 0) * INTERVAL + target * 137
        times += random.integers(3, 80, SAMPLES) * (random.random(SAMPLES) < 0.1)
        values = random.poisson(500, (SAMPLES, count)).cumsum(axis=0) * (np.arange(count) % 5 < 3)
        histories.append(History(series, times, values.astype(np.float64)))
    return histories


@contextlib.asynccontextmanager
async def _serving_both(end: int) -> AsyncIterator[Sequence[Server]]:
    """Run both servers with the same samples, up to ``end``, in their heads."""
    if not PEER:
        sys.exit("error: this scenario needs prometheus; run `make peers`")
    histories = _histories(end)
    with scratch() as root:
        (root / "histories").write_bytes(pickle.dumps(histories))
        command = (sys.executable, "-m", "bench.prometheus._fleet_server", str(root / "histories"), *OURS[3:])
        async with (
            serving(command, root / "ours", {}, _LOOKBACK) as ours,
            serving(PROMETHEUS, root / "peer", {}, _LOOKBACK) as peer,
        ):
            for body in (body for history in histories for body in history.write_requests()):
                await peer.write(body)
            await asyncio.gather(ours.settle(), peer.settle())
            yield ours, peer


@contextlib.asynccontextmanager
async def _small_query(url: str) -> AsyncIterator[Ask]:
    client = HttpClient(url)
    path = "/api/v1/query?" + urlencode({"query": 'app_0_total{instance="host-0:9100",code="200",path="/api/0"}'})

    async def ask() -> None:
        reply = await client.request("GET", path, timeout_seconds=60)
        assert b'"value"' in reply.body, reply.body

    try:
        yield ask
    finally:
        await client.close()


async def _fetch(server: Server, path: str, body: bytes) -> bytes:
    """Send a request as Go's clients do, which accept gzip, and return the reply as it is sent."""
    method, headers = "POST" if body else "GET", [("accept-encoding", "gzip")]
    reply = await server.client.request(method, path, headers=headers, body=body, timeout_seconds=300)
    assert reply.status == 200, reply.body
    return reply.body


def _read_request(end: int, label: str, value: str) -> bytes:
    query = {"end_timestamp_ms": end, "matchers": [{"name": label, "value": value}]}
    return pack(V1["ReadRequest"](queries=[query], accepted_response_types=[STREAMED_CHUNKS]).SerializeToString())


def _federated(reply: bytes) -> Sequence[object]:
    lines = (line.split() for line in gzip.decompress(reply).splitlines() if not line.startswith(b"#"))
    return sorted((series, float(value), time) for series, value, time in lines)


def _listed(reply: bytes) -> Sequence[object]:
    return sorted(map(orjson.dumps, orjson.loads(gzip.decompress(reply))["data"]))


def _matrix(reply: bytes) -> Sequence[object]:
    return gzip.decompress(reply).split(b'{"metric"')[1:]


def _chunked(reply: bytes) -> Sequence[object]:
    """Decode the samples, since Prometheus also cuts its chunks at every second full hour."""
    return sorted(
        (labels, group.times.tobytes(), values.tobytes())
        for group in read_stream(reply, 2 * LARGEST_FRAME, 0, sys.maxsize)
        for labels, values in zip(group.labels, group.values, strict=True)
    )


async def _cpu_ms(
    servers: Sequence[Server], path: str, body: bytes, decode: Callable[[bytes], Sequence[object]], count: int
) -> list[float]:
    """Return each server's CPU time for a request, as the mean of the first ``count``, and compare the replies."""
    used, replies = [], []
    for server in servers:
        before = server.cpu
        for _ in range(count):
            reply = await _fetch(server, path, body)
        used.append((server.cpu - before) * 1000 / count)
        replies.append(reply)
    assert len(replies[1]) > 1000, f"{path}: no result"
    assert replies[0] == replies[1] or decode(replies[0]) == decode(replies[1]), f"{path}: the replies differ"
    return used


async def _p99_ms(server: Server, path: str, body: bytes) -> float:
    async with probing(partial(_small_query, server.url)) as latencies:
        until = CLOCK.monotonic() + HEAVY_SECONDS
        while CLOCK.monotonic() < until:
            await _fetch(server, path, body)
    return latencies.p99_ms


async def _stalls() -> list[Result]:
    end, count = int(CLOCK.now()), TARGETS * scaled(1000)
    matching = urlencode({"match[]": _ALL})
    ranged = urlencode({"query": _ALL, "start": end - 600, "end": end, "step": 6})  # 100 MB of JSON
    requests = {
        "`/federate`": (f"/federate?{matching}", b"", _federated),
        "`/api/v1/series`": (f"/api/v1/series?{matching}", b"", _listed),
        "a range query": (f"/api/v1/query_range?{ranged}", b"", _matrix),
        "a remote read": ("/api/v1/read", _read_request(end * 1000, "job", "app"), _chunked),
    }
    results = []
    async with _serving_both(end * 1000) as servers:
        for name, (path, body, decode) in requests.items():
            used = await _cpu_ms(servers, path, body, decode, 1)
            waits = [await _p99_ms(server, path, body) for server in servers]
            label = f"p99 of a small query during {name} of {count:,} series"
            results.append(result(f"query during {name}", waits, "ms", f"repeated for {HEAVY_SECONDS} s", label))
            results.append(result(name, used, "CPU ms", "the first request"))
    return results


async def _remote_reads() -> list[Result]:
    end, results = int(CLOCK.now()) * 1000, []
    async with _serving_both(end) as servers:
        for targets, matcher in ((TARGETS // 10, ("zone", "zone-0")), (TARGETS, ("job", "app"))):
            used = await _cpu_ms(servers, "/api/v1/read", _read_request(end, *matcher), _chunked, 3)
            name = f"streamed remote read of {targets * scaled(1000):,} series"
            results.append(result(name, used, "CPU ms", f"{SAMPLES} samples each; mean of 3", f"CPU time of a {name}"))
    return results


async def _scrape_microseconds(command: Sequence[str], count: int) -> float:
    targets = Targets(count, 50)
    with scratch() as root:
        async with targets.scraped_every("15s") as config, serving(command, root / "data", config) as server:
            await targets.rounds(1)
            await CLOCK.sleep(1)
            scrapes, before = targets.scrapes, server.cpu
            await targets.rounds(1)
            used = (server.cpu - before) / (targets.scrapes - scrapes)
            stored = await server.get("/api/v1/query", query='count({__name__=~"service_.+"})')
            assert b'"%d"' % (count * 50) in stored, stored
            return used * 1e6


async def _small_targets() -> list[Result]:
    count = scaled(1000)
    used = await asyncio.gather(*(_scrape_microseconds(command, count) for command in COMMANDS))
    label = f"CPU time of a scrape of one of {count:,} targets of 50 series"
    return [result("small targets", used, "CPU µs", "every 15 s; the second round, of both servers at once", label)]


def scenarios() -> Iterable[Scenario]:
    compared = partial(Scenario, peers=BESIDE)
    yield compared("metrics-stalls", "a small query beside replies of 50,000 series", lambda: asyncio.run(_stalls()))
    yield compared("metrics-read", "streamed remote reads", lambda: asyncio.run(_remote_reads()))
    yield compared("metrics-wal", "the first start on Prometheus' WAL", adoption_of_scrapes)
    yield compared("metrics-targets", "many small targets", lambda: asyncio.run(_small_targets()))
    yield compared("metrics-rules", "the first round of the mixins' rules", first_rules)

"""Large replies are streamed: whole, at the reader's pace, in turns with other work, and never cut in silence."""

import asyncio
import gzip
from contextlib import aclosing

import orjson
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.foundation.instruments import Meter
from sextant._shared.foundation.lifecycle import running
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.querycost import Budget
from sextant._systems.prometheus.querylog import QueryLog
from sextant._systems.prometheus.streaming import PIECE_BYTES, body_of
from sextant._systems.prometheus.web.federation import handler
from sextant._systems.prometheus.web.http_metrics import MeasuredRouter
from sextant._systems.prometheus.web.queries import QueryEndpoints
from sextant._systems.prometheus.web.router import READ, WebRouter
from sextant._systems.prometheus.web.series import Series

SERIES = [{"__name__": "m", "n": f"{number:0300}"} for number in range(600)]


@pytest.fixture
def meter():
    return Meter()


@pytest.fixture(params=["identity", "gzip"])
async def get(request, meter):
    """Give a function that returns the body of a reply, which must be streamed."""
    storage, clock = MemoryStorage(), VirtualClock(2.0)
    storage.append([Sample(labels_of(labels), 1000, float(labels["n"])) for labels in reversed(SERIES)])
    storage.append([Sample(labels_of({"__name__": "ended"}), *sample) for sample in ((500, 1.0), (1000, STALE))])
    series = Series(storage)
    queries = QueryEndpoints(Engine, storage, clock, QueryLog(), budget=Budget, estimate=None, max_concurrency=1)
    router = WebRouter(lambda: True, series.values)
    router.endpoints |= {"/series": (READ, series.series), "/query_range": (READ, queries.range)}
    router.handlers["/federate"] = READ, handler.Federation(storage, dict, 300_000, clock)
    server = HttpServer(MeasuredRouter(router, meter, clock), [TCPListener("127.0.0.1", 0)])

    async def get(path):
        reply = await client.request("GET", path, headers=[("accept-encoding", request.param)], timeout_seconds=60)
        assert (reply.status, reply.headers.get("content-length")) == (200, "")
        return gzip.decompress(reply.body) if request.param == "gzip" else reply.body

    async with running({"server": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")
        yield get
        await client.close()


async def test_streamed_replies_are_whole_and_sorted(get, meter):
    truncated = {"status": "success", "data": SERIES[:590], "warnings": ["results truncated due to limit"]}
    assert orjson.loads(await get("/series?match[]=m&limit=590")) == truncated
    assert orjson.loads(await get("/api/v1/label/n/values"))["data"] == [labels["n"] for labels in SERIES]
    data = orjson.loads(await get("/query_range?query=m&start=1&end=1&step=1&stats=all"))["data"]
    assert data["result"] == [{"metric": labels, "values": [[1, str(n)]]} for n, labels in enumerate(SERIES)]
    assert data["stats"]["samples"]["seriesTouched"] == 600
    lines = (await get("/federate?match[]=m&match[]=m&match[]=ended")).decode().splitlines()
    assert lines == ["# TYPE m untyped", *(f'm{{n="{n:0300}",instance=""}} {n} 1000' for n in range(600))]
    assert 'prometheus_http_response_size_bytes_count{handler="/series"} 1' in meter.lines()


async def test_a_failure_in_mid_stream_breaks_off_the_reply(get, monkeypatch):
    def failing(value):
        if value == 599:
            raise MemoryError
        return str(value)

    monkeypatch.setattr(handler, "format_float", failing)
    with pytest.raises(TransportError):
        await get("/federate?match[]=m")


async def test_an_encoder_runs_no_further_than_its_reader():
    parts = iter([bytes(PIECE_BYTES)] * 10)
    async with aclosing(await body_of(parts)) as body:
        await anext(body)
        await anext(body)
    assert len(list(parts)) == 8


async def test_an_encoder_with_nothing_to_send_yet_lets_others_run(monkeypatch):
    monkeypatch.setattr(timeslices.TimeSlice, "is_used_up", lambda _: True)
    others = []

    def encoder():
        for step in range(3):
            assert len(others) == step
            asyncio.get_running_loop().call_soon(others.append, step)
            yield b""
        yield b"small"

    assert await body_of(encoder()) == b"small"

"""The store's part of ``mixed``: puts while another client reads all keys again and again."""

import asyncio
import os
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial

import orjson

from bench import Result, Scenario
from bench._machine import CLOCK
from bench._peers import program
from bench.etcd._servers import ETCD, Server, both
from bench.etcd.store import PUT, RANGE
from bench.mixed._prober import Ask, probing
from sextant._shared.wire.grpc import frame
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

SCALE = float(os.environ.get("SEXTANT_BENCH_SCALE", "1"))
KEYS, VALUE_BYTES, WRITERS = round(50_000 * SCALE), 2000, 100
SECONDS = 8 * SCALE
SIZE = f"{KEYS * VALUE_BYTES / 1e6:.0f} MB"
_ALL = {"key": b"/large/", "range_end": b"/large0"}
_ALL_AS_JSON = orjson.dumps({name: b64encode(key).decode() for name, key in _ALL.items()})


@dataclass(frozen=True, slots=True)
class Heavy:
    """A request whose reply holds all values."""

    name: str
    summary: str
    path: str
    body: bytes
    is_grpc: bool = True


HEAVY = (
    Heavy("range", f"ranges of {SIZE}", RANGE, frame(SCHEMA["RangeRequest"].encode(_ALL))),
    Heavy("range-json", f"ranges of {SIZE} as JSON", "/v3/kv/range", _ALL_AS_JSON, is_grpc=False),
    Heavy("snapshot", f"snapshots of {SIZE}", "/etcdserverpb.Maintenance/Snapshot", frame(b"")),
)


def scenarios() -> list[Scenario]:
    return [Scenario("store", f"puts during ranges and snapshots of {SIZE}", _compared, (program("etcd", ETCD),))]


def _compared() -> Iterator[Result]:
    with both() as servers:
        for server in servers:
            asyncio.run(_fill(server))
        for heavy in HEAVY:
            ours, *peers = (asyncio.run(_measure(server, heavy)) for server in servers)
            for theirs in peers:
                ours = [replace(one, peer=other.ours) for one, other in zip(ours, theirs, strict=True)]
            yield from ours


async def _fill(server: Server) -> None:
    async def write() -> None:
        for number in numbers:
            put = {"key": b"/large/%08d" % number, "value": os.urandom(VALUE_BYTES)}
            await channel.unary(PUT, SCHEMA["PutRequest"].encode(put))

    numbers = iter(range(KEYS))
    async with server.channel() as channel:
        await asyncio.gather(*(write() for _ in range(WRITERS)))


@asynccontextmanager
async def _small_put(server: Server) -> AsyncIterator[Ask]:
    async with server.channel() as channel:
        yield partial(channel.unary, PUT, SCHEMA["PutRequest"].encode({"key": b"/small", "value": b"1"}))


async def _measure(server: Server, heavy: Heavy) -> list[Result]:
    async with probing(partial(_small_put, server)) as latencies:
        began, rounds = CLOCK.monotonic(), 0
        while (seconds := CLOCK.monotonic() - began) < SECONDS:
            await _read(server, heavy)
            rounds += 1
    name, how = f"mixed.store-{heavy.name}", f"one client reads {KEYS:,} keys for {SECONDS:g} s"
    return [
        Result(name, latencies.p99_ms, "ms", how, label=f"p99 of a put during {heavy.summary}"),
        Result(f"{name}-time", seconds / rounds * 1000, "ms", f"mean time of the {heavy.summary}"),
    ]


async def _read(server: Server, heavy: Heavy) -> None:
    """Send the request and discard its reply, which costs the shared cores least."""
    headers = [("content-type", "application/grpc"), ("te", "trailers")] if heavy.is_grpc else []
    client, size = HttpClient(f"http://{server.address}", http2=heavy.is_grpc), 0
    try:
        reply = await client.stream("POST", heavy.path, headers=headers, body=heavy.body)
        while piece := await reply.read():
            size += len(piece)
    finally:
        await client.close()
    if size < KEYS * VALUE_BYTES:
        raise RuntimeError(f"{heavy.path} answered with status {reply.status} and only {size} bytes")

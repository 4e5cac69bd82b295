"""The store's server beside a real etcd: the same requests, in turns, the median of several rounds."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.etcd import _jobs as jobs
from bench.etcd._servers import ETCD, LOADED_BY, MAX_CONNECTIONS, Load, Server, both, ours
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.local import local_engine

ROUNDS = 15
VALUE_BYTES = 2048
LISTED_KEYS = 10_000
BOOTED_KEYS = 100_000
WATCHERS = 1000
WATCHED_PUTS = 50
PUT, RANGE, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"
# name, clients, bytes of a value, puts in a round
PUTS = [
    ("put-1", 1, VALUE_BYTES, 1000),
    ("put-10", 10, VALUE_BYTES, 4000),
    ("put-100", 100, VALUE_BYTES, 10_000),
    ("put-500", 500, VALUE_BYTES, 15_000),
    ("put-small", 100, 256, 10_000),
    ("put-large", 100, 16_384, 3000),
]
Job = Callable[[GrpcChannel], Awaitable[int]]
# name, what is counted, summary
JOBS: list[tuple[str, str, str, Job]] = [
    (
        "txn",
        "key",
        f"writing {jobs.KEYS:,} keys, {jobs.KEYS_IN_TRANSACTION} in a transaction",
        jobs.write_in_transactions,
    ),
    ("pages", "key", f"reading an old revision in pages of {jobs.KEYS_IN_PAGE}", jobs.read_old_pages),
    ("renew", "renewal", f"renewals of a lease with {jobs.LEASED_KEYS} keys, one by one", jobs.renew_lease),
    ("lock", "turn", f"{jobs.CONTENDERS} clients take turns at one lock", jobs.contend_for_lock),
]


def scenarios() -> list[Scenario]:
    compared = partial(Scenario, peers=(program("etcd", ETCD),))
    return [
        *(
            compared(name, f"durable puts of {size} bytes, {clients} at once", partial(put, name, clients, size, count))
            for name, clients, size, count in PUTS
        ),
        compared("range", f"one range of {LISTED_KEYS:,} keys", range_),
        *(compared(name, summary, partial(job, name, unit, summary, work)) for name, unit, summary, work in JOBS),
        compared("watch", f"processor time to tell {WATCHERS:,} watchers of an event", watch),
        Scenario("boot", f"start on {BOOTED_KEYS:,} keys", boot),
    ]


def put(name: str, clients: int, size: int, count: int) -> Iterator[Result]:
    load = Load(PUT, _put_request(1, size), count, clients)

    def measure(server: Server) -> float:
        before = asyncio.run(server.revision())
        rate, _ = load.throw(server)
        written = asyncio.run(server.revision()) - before
        if written != count:
            raise RuntimeError(f"{count} puts were answered, {written} written")
        return rate

    how = (
        f"{size} bytes to one key by {LOADED_BY} on {min(clients, MAX_CONNECTIONS)} connection(s); both sync before "
        f"they answer"
    )
    with both() as servers:
        label = f"Durable puts of {size:,} bytes, {clients} at once"
        yield _compared(name, label, "puts/s", how, servers, measure)


def range_() -> Iterator[Result]:
    load = Load(RANGE, SCHEMA["RangeRequest"].encode({"key": b"/bench/", "range_end": b"/bench0"}), 10)

    def measure(server: Server) -> float:
        rate, size = load.throw(server)
        if size < load.count * LISTED_KEYS * VALUE_BYTES:
            raise RuntimeError(f"{size} bytes are too few for {load.count} replies")
        return rate

    with both() as servers:
        for server in servers:
            asyncio.run(_fill_server(server, LISTED_KEYS))
        how = f"2 KiB each, by {LOADED_BY} one by one"
        yield _compared("range", f"Ranges of {LISTED_KEYS:,} keys, 20 MB", "ranges/s", how, servers, measure)


def job(name: str, unit: str, summary: str, work: Job) -> Iterator[Result]:
    """Compare the servers' processor time: by the clock, our client would take most of it."""

    async def cost(server: Server, work: Job) -> float:
        async with server.channel() as channel:
            before = server.cpu_seconds
            done = await work(channel)
            return (server.cpu_seconds - before) / done * 1e6

    how = "the server's processor time; less is better"
    with both() as servers:
        for server in servers:
            asyncio.run(cost(server, jobs.write_in_transactions))
        yield _compared(
            name,
            f"CPU time: {summary}",
            f"µs/{unit}",
            how,
            servers,
            lambda server: asyncio.run(cost(server, work)),
            rounds=3,
        )


def watch() -> Iterator[Result]:
    def measure(server: Server) -> float:
        return asyncio.run(_cpu_per_event(server)) * 1e6

    how = f"the server's, put by put of 2 KiB, {MAX_CONNECTIONS} connections; less is better"
    with both() as servers:
        label = f"CPU time for each event and watcher, with {WATCHERS:,} watchers"
        yield _compared("watch", label, "µs/event", how, servers, measure, rounds=3)


def boot() -> Iterator[Result]:
    with scratch() as directory:
        empty, _ = _start_seconds(directory / "empty")
        asyncio.run(_fill_directory(directory / "full", BOOTED_KEYS))
        full, cpu = _start_seconds(directory / "full")
    how = f"2 KiB each: what the command needs until it answers beyond the {empty:.2f} s it needs on an empty store"
    label = f"What {BOOTED_KEYS:,} keys of 2 KiB add to the start"
    yield Result("store.boot", full - empty, "s", how, cpu_seconds_ours=cpu, label=label)


def _compared(
    name: str,
    label: str,
    unit: str,
    how: str,
    servers: list[Server],
    measure: Callable[[Server], float],
    rounds: int = ROUNDS,
) -> Result:
    """Measure the servers in turns; a first round, not counted, warms them up."""
    for server in servers:
        measure(server)
    before = [server.cpu_seconds for server in servers]
    figures = [[measure(server) for server in servers] for _ in range(rounds)]
    cpu: list[float | None] = [server.cpu_seconds - start for server, start in zip(servers, before, strict=True)]
    found: list[float | None] = [median(column) for column in zip(*figures, strict=True)]
    own, peer = (*found, None)[:2]
    cpu_own, cpu_peer = (*cpu, None)[:2]
    assert own is not None
    return Result(f"store.{name}", own, unit, how, peer, cpu_own, cpu_peer, label=label)


def _put_request(number: int, size: int = VALUE_BYTES) -> bytes:
    return SCHEMA["PutRequest"].encode({"key": b"/bench/%08d" % number, "value": os.urandom(size)})


async def _fill_server(server: Server, keys: int) -> None:
    async with server.channel() as channel:
        for start in range(0, keys, 100):
            await asyncio.gather(*(channel.unary(PUT, _put_request(start + number)) for number in range(100)))


async def _fill_directory(directory: Path, keys: int) -> None:
    engine = local_engine(directory, CLOCK)
    async with StandaloneHost("bench") as host:
        await engine.start(host)
        value = os.urandom(VALUE_BYTES)
        for start in range(0, keys, 1000):
            requests = (PutRequest(b"/bench/%08d" % (start + number), value) for number in range(1000))
            await asyncio.gather(*(engine.put(request) for request in requests))
        await engine.stop()


def _start_seconds(directory: Path) -> tuple[float, float]:
    start = CLOCK.monotonic()
    with ours(directory) as server:
        return CLOCK.monotonic() - start, server.cpu_seconds


async def _cpu_per_event(server: Server) -> float:
    """Return the server's processor seconds for each event that a watcher got."""
    create = SCHEMA["WatchRequest"].encode({"create_request": {"key": b"/bench/", "range_end": b"/bench0"}})
    ready, told = asyncio.Semaphore(0), asyncio.Semaphore(0)

    async def listen(channel: GrpcChannel) -> None:
        async with channel.stream(WATCH) as call:
            await call.send(create)
            await call.receive()
            ready.release()
            for _ in range(WATCHED_PUTS):
                await call.receive()
                told.release()

    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        channels = [await stack.enter_async_context(server.channel()) for _ in range(MAX_CONNECTIONS)]
        for number in range(WATCHERS):
            group.create_task(listen(channels[number % MAX_CONNECTIONS]))
        for _ in range(WATCHERS):
            await ready.acquire()
        before = server.cpu_seconds
        for number in range(WATCHED_PUTS):
            await channels[0].unary(PUT, _put_request(number))
            for _ in range(WATCHERS):
                await told.acquire()
        return (server.cpu_seconds - before) / (WATCHERS * WATCHED_PUTS)

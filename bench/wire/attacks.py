"""What an attacker costs others: the p99 of a well-behaved client before and during, and the server's memory.

Server, attacker and client are processes of their own. The server has a processor for itself where there are two, as if
the others were on other machines. ``ours`` is during the attack, ``peer`` before it: medians of rounds, each with a
server of its own. ``chrt -f 10 python -m bench attacks``, as root, keeps most of other work out of the times.
"""

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import uvloop

from bench import Result, Scenario
from bench.wire._attacks import ATTACKS
from sextant._shared.wire.http.client import HttpClient

SECONDS = 5.0
ROUNDS = 5
SETTLE_SECONDS = {"idle_connections": 10.0, "slowloris": 8.0}
"""Until the attack is at its height: slow heads are given up after ten seconds, a thousand in half a second."""
REQUESTS_PER_SECOND = 200


class Round(NamedTuple):
    """Milliseconds, the server's processor seconds, megabytes it has grown by, what it has counted."""

    before: float
    during: float
    used_before: float
    used_during: float
    grown: float
    seen: dict[str, int]


@contextlib.contextmanager
def apart() -> Iterator[int]:
    """Yield a processor for the server; this process, and those it starts, keep off it if there are others."""
    usual = os.sched_getaffinity(0)
    processor = min(usual)
    os.sched_setaffinity(0, usual - {processor} or usual)
    try:
        yield processor
    finally:
        os.sched_setaffinity(0, usual)


@contextlib.contextmanager
def process(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "bench.wire._attacks", *arguments]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdin is not None
        try:
            yield running
        finally:
            running.stdin.close()
            try:
                running.wait(3)
            except subprocess.TimeoutExpired:
                running.kill()


def memory_megabytes(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(next(line.split()[1] for line in status.splitlines() if line.startswith("VmRSS"))) / 1024


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def p99(client: HttpClient) -> float:
    """Ask at a steady pace and return the 99th percentile in milliseconds."""
    times = []
    start = time.perf_counter()
    for number in range(int(SECONDS * REQUESTS_PER_SECOND)):
        await asyncio.sleep(max(start + number / REQUESTS_PER_SECOND - time.perf_counter(), 0))  # noqa: TID251 - a pace, not a wait
        before = time.perf_counter()
        reply = await client.request("GET", "/", timeout_seconds=30)
        assert reply.status == 200
        times.append(time.perf_counter() - before)
    return sorted(times)[int(len(times) * 0.99)] * 1000


async def measure(name: str, server: subprocess.Popen[str], port: int) -> Round:
    client = HttpClient(f"http://127.0.0.1:{port}", http2=True)
    memory, used = memory_megabytes(server.pid), cpu_seconds(server.pid)
    before = await p99(client)
    used_before = cpu_seconds(server.pid) - used
    with process(name, str(port)):
        await asyncio.sleep(SETTLE_SECONDS.get(name, 1.0))  # noqa: TID251 - a pace, not a wait
        used = cpu_seconds(server.pid)
        during = await p99(client)
        used_during = cpu_seconds(server.pid) - used
        grown = memory_megabytes(server.pid) - memory
        seen = json.loads((await client.request("GET", "/stats")).body)
    await client.close()
    return Round(before, during, used_before, used_during, grown, seen)


def run(name: str) -> Iterator[Result]:
    rounds = []
    with apart() as processor:
        for _ in range(ROUNDS):
            with process("server", str(processor)) as server:
                assert server.stdout is not None
                rounds.append(uvloop.run(measure(name, server, int(server.stdout.readline()))))
    before, during, used_before, used_during, grown = (median(column) for column in list(zip(*rounds, strict=True))[:5])
    counts = ", ".join(f"{what} {count}" for what, count in rounds[-1].seen.items())
    how = f"median of {ROUNDS} rounds; memory +{grown:.0f} MB; in the last one: {counts or 'nothing counted'}"
    yield Result(f"attacks.{name}", during, "ms p99", how, before, used_during, used_before)
    label = (ATTACKS[name].__doc__ or name).removesuffix(".")
    yield Result(f"attacks.{name}.ratio", during / before, "times", "the p99 during the attack to before", label=label)


def scenarios() -> list[Scenario]:
    return [Scenario(name, attack.__doc__ or "", partial(run, name)) for name, attack in ATTACKS.items()]

"""The prober of the mixed scenarios: it times a small request, in a process that the heavy client cannot delay."""

import asyncio
import math
import pickle
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field

from bench import CHECKOUT
from bench._machine import CLOCK

INTERVAL_SECONDS = 0.01
WARM_UP_REQUESTS = 10
Ask = Callable[[], Awaitable[object]]
"""Sends the small request, and raises unless it succeeds."""
Connect = Callable[[], AbstractAsyncContextManager[Ask]]


@dataclass(slots=True)
class Latencies:
    """The seconds that the small requests took."""

    seconds: list[float] = field(default_factory=list)

    @property
    def p99_ms(self) -> float:
        """The 99th percentile. The requests that were due during a slow one count as having waited for its end."""
        waits = sorted(
            took - missed * INTERVAL_SECONDS
            for took in self.seconds
            for missed in range(math.ceil(took / INTERVAL_SECONDS))
        )
        return waits[math.ceil(0.99 * len(waits)) - 1] * 1000


@asynccontextmanager
async def probing(connect: Connect) -> AsyncIterator[Latencies]:
    """Time a request every 10 ms during the block. The latencies are there after it.

    ``connect`` is pickled: pass a function of a module, or a ``partial`` of one.
    """
    pipe = asyncio.subprocess.PIPE
    command = [sys.executable, "-m", __name__, pickle.dumps(connect).hex()]
    prober = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, cwd=CHECKOUT)
    assert prober.stdout is not None
    latencies = Latencies()
    try:
        if not await prober.stdout.readline():
            raise RuntimeError("the prober did not start")
        yield latencies
        output, _ = await prober.communicate(b"stop\n")
        if prober.returncode:
            raise RuntimeError("a small request failed")
        latencies.seconds += map(float, output.split())
    finally:
        if prober.returncode is None:
            prober.kill()
            await prober.wait()


async def _probe(connect: Connect) -> None:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_reader(sys.stdin, stop.set)
    seconds: list[float] = []
    async with connect() as ask:
        for _ in range(WARM_UP_REQUESTS):
            await ask()
        print("ready", flush=True)
        while not stop.is_set():
            began = CLOCK.monotonic()
            await ask()
            seconds.append(CLOCK.monotonic() - began)
            await CLOCK.sleep(INTERVAL_SECONDS - seconds[-1])
    print(*seconds)


if __name__ == "__main__":
    asyncio.run(_probe(pickle.loads(bytes.fromhex(sys.argv[1]))))

"""Selects rows, runs them, and times two servers on the same steps of work.

A group's rows share a pair of servers. Wherever there are two of a thing, ours is first and the original's second.
"""

import asyncio
import itertools
import os
import sys
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from typing import Any

from bench import Result
from bench._machine import CLOCK
from bench.matrix._report import matches
from bench.matrix._shapes import SEED, Shape, drawn
from bench.prometheus._servers import SCALE, Processes, Server, scaled

IS_SMOKE = os.environ.get("SEXTANT_BENCH_SMOKE") == "1"
ENOUGH_SECONDS = 0.0 if IS_SMOKE else 0.2
"""Steps are repeated until the original has used this much CPU time."""
CAP_SECONDS = 2.0
"""A row ends early when ours has used this much."""
_ROW_TIMEOUT_SECONDS = 180 * max(SCALE, 1)
_IDLE_CORES = 0.05


@dataclass(frozen=True, slots=True)
class Cost:
    """Both servers' CPU seconds and peak MiB for the same steps."""

    seconds: Sequence[float]
    peaks: Sequence[float]
    steps: int


Outcome = tuple[Cost, str]
"""A row's cost, and the first difference between the two outputs, if any."""
Measure = Callable[[Any, Shape], Awaitable[Outcome]]


@dataclass(frozen=True, slots=True)
class Group:
    """Rows by name. ``start`` runs the servers for some of the rows, and gives the function that measures one.

    ``shared_data`` names data that is loaded once for many rows. Only rows of the same shape then share servers.
    """

    start: Callable[[Sequence[Any]], AbstractAsyncContextManager[Measure]]
    rows: Mapping[str, Any]
    shared_data: str = ""


def sized(count: int) -> int:
    return max(count // 20, 50) if IS_SMOKE else scaled(count)


def selected(groups: Sequence[Group], patterns: Sequence[str]) -> list[Group]:
    names = [name for group in groups for name in group.rows]
    for pattern in patterns:
        if not any(matches(name, pattern) for name in names):
            sys.exit(f"error: no row matches {pattern!r}; the rows are: {' '.join(names)}")
    return [
        replace(group, rows={name: row for name, row in group.rows.items() if matches(name, *patterns)})
        for group in groups
    ]


def run_groups(groups: Sequence[Group], title: str) -> Iterator[Result]:
    """Yield each row's result as soon as it is known."""
    results: asyncio.Queue[Result | None] = asyncio.Queue()

    async def run() -> None:
        try:
            for group in groups:
                for part in _by_shared_shape(group):
                    await _run_group(part, results.put_nowait)
        finally:
            results.put_nowait(None)

    with asyncio.Runner() as runner:
        task = runner.get_loop().create_task(run())
        while result := runner.run(results.get()):
            yield replace(result, label=f"{title}: `{result.scenario}`")
        task.result()


def _by_shared_shape(group: Group) -> list[Group]:
    if not group.shared_data:
        return [group]
    parts: dict[Shape, dict[str, Any]] = defaultdict(dict)
    for name, row in group.rows.items():
        parts[drawn(name, group.shared_data)][name] = row
    return [replace(group, rows=rows) for rows in parts.values()]


async def _run_group(group: Group, report: Callable[[Result], None]) -> None:
    """After a row that raises, the remaining rows get new servers."""
    waiting = dict(group.rows)
    while waiting:
        affected = list(waiting)
        try:
            async with group.start(list(waiting.values())) as measure:
                for name in list(waiting):
                    affected = [name]
                    shape = drawn(name, group.shared_data)
                    async with asyncio.timeout(_ROW_TIMEOUT_SECONDS):
                        report(_result(name, shape, *await measure(waiting[name], shape)))
                    del waiting[name]
        except Exception as error:
            if not waiting:
                raise
            for name in affected:
                report(Result(name, 0.0, "CPU ms", _origin(drawn(name, group.shared_data)), failure=repr(error)[:600]))
                del waiting[name]


def _origin(shape: Shape) -> str:
    return f"seed {SEED}: {shape}"


def _result(name: str, shape: Shape, cost: Cost, difference: str) -> Result:
    failure = f"unequal output: {difference}" if difference else ""
    if IS_SMOKE:
        return Result(name, int(not failure), "passed", _origin(shape), failure=failure)
    how = f"mean of {cost.steps} steps"
    if cost.seconds[1] < ENOUGH_SECONDS:
        how += f", capped when the original had used {cost.seconds[1]:.3f} s"
    if "SEXTANT_BENCH_SCALE" in os.environ:
        how += f", peak memory {cost.peaks[0]:.0f} and {cost.peaks[1]:.0f} MiB"
    ours, theirs = (round(1000 * seconds / cost.steps, 4) for seconds in cost.seconds)
    return Result(name, ours, "CPU ms", f"{how}; {_origin(shape)}", theirs, failure=failure)


async def settled(servers: Sequence[Server | Processes], delay: float) -> None:
    """Wait ``delay`` seconds for the servers' timers, and then until both are idle. No delay means no waiting."""
    if not delay:
        return
    await CLOCK.sleep(delay)
    while True:
        before = sum(server.own_cpu for server in servers)
        await CLOCK.sleep(0.1)
        if sum(server.own_cpu for server in servers) - before < 0.1 * _IDLE_CORES:
            return


async def timed(
    servers: Sequence[Server | Processes], step: Callable[[int], Awaitable[None]], warm_up: int, delay: float = 0
) -> Cost:
    """Call ``step`` with 0, 1, 2 and so on. It gives the same work to each server in turn.

    The clocks also run between steps and until the servers have settled, so that deferred work counts.
    """
    numbers = itertools.count()
    for server in servers:
        server.reset_peak()
    for _ in range(warm_up):
        await step(next(numbers))
    await settled(servers, delay)
    ours, theirs = servers
    before = [server.cpu for server in servers]
    cap, enough = ours.own_cpu + CAP_SECONDS, theirs.own_cpu + ENOUGH_SECONDS
    await step(next(numbers))
    while theirs.own_cpu < enough and ours.own_cpu < cap:
        await step(next(numbers))
    await settled(servers, delay)
    seconds = [server.cpu - start for server, start in zip(servers, before, strict=True)]
    return Cost(seconds, [server.peak_mib for server in servers], next(numbers) - warm_up)

"""``check perf``: a write benchmark with pass and fail thresholds."""

import asyncio
import os
import statistics
from typing import NamedTuple

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, StoreError, prefix_end
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.errors import INVALID_INPUT, CommandError
from sextant._tools.cli.commands.store.settings import Group, Settings

KEY_BYTES = 256
VALUE_BYTES = 1024
DELETE_KEYS = 4000
"""How many keys one request deletes."""
SLOWEST_SECONDS = 0.5
DEVIATION_SECONDS = 0.1
ENOUGH = 0.9
"""The fraction of the target write rate needed to pass."""
_CLOCK = SystemClock()


class Load(NamedTuple):
    """A workload: writes per second and number of clients."""

    writes: int
    clients: int


LOADS = {"s": Load(150, 50), "m": Load(1000, 200), "l": Load(8000, 500), "xl": Load(15000, 1000)}
_NAMES = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"} | {name: name for name in LOADS}


class BenchmarkResult(NamedTuple):
    """Benchmark results: write latencies, errors and total duration."""

    seconds: list[float]
    errors: list[str]
    duration: float


@click.group(cls=Group)
def check() -> None:
    """Check a server's performance.

    \b
    Examples:
      sextant store check perf
      sextant store check perf --load m --auto-compact
    """


@check.command()
@click.option(
    "--load",
    type=click.Choice(list(_NAMES)),
    default="s",
    metavar="s|m|l|xl",
    help="150, 1000, 8000 or 15000 writes a second.  [default: s]",
)
@click.option(
    "--prefix",
    default="/etcdctl-check-perf/",
    show_default=True,
    metavar="KEY",
    help="The prefix of the test keys, which are deleted afterwards.",
)
@click.option(
    "--duration",
    type=click.IntRange(min=1),
    default=60,
    show_default=True,
    metavar="SECONDS",
    help="How long to write.",
)
@click.option("--auto-compact", is_flag=True, help="Compact the store afterwards.")
@click.option("--auto-defrag", is_flag=True, help="Defragment one of the endpoints afterwards.")
@click.pass_obj
def perf(settings: Settings, load: str, prefix: str, duration: int, auto_compact: bool, auto_defrag: bool) -> int:
    """Run a write benchmark, by default for a minute, and report pass or fail.

    \b
    Examples:
      sextant store check perf --load m --auto-compact
    """
    wanted, start = LOADS[_NAMES[load]], os.fsencode(prefix)

    async def work(client: Client) -> int:
        if (await client.range(RangeRequest(start, prefix_end(start), limit=1))).kvs:
            raise CommandError(f"prefix {prefix!r} has keys: delete them first", INVALID_INPUT)
        try:
            measured = await _measure(settings, wanted, start, duration)
        finally:
            revision = await _delete_prefix(client, start)
        if auto_compact:
            await client.compact(revision, physical=True)
        if auto_defrag:
            await client.defragment()
        return judge(measured, wanted.writes)

    return settings.run(work)


async def _delete_prefix(client: Client, start: bytes) -> int:
    """Delete the keys with the prefix ``start`` in batches, and return the store's revision afterwards."""
    while True:
        page = await client.range(RangeRequest(start, prefix_end(start), limit=DELETE_KEYS, keys_only=True))
        if not page.kvs:
            return page.revision
        await client.delete_range(DeleteRangeRequest(start, page.kvs[-1].key + b"\0"))


async def _measure(settings: Settings, load: Load, start: bytes, duration: int) -> BenchmarkResult:
    """Run the write benchmark for ``duration`` seconds, on keys with the prefix ``start``.

    Each client writes independently at its share of the rate in ``load``.
    """
    options, began = settings.options(), _CLOCK.monotonic()
    measured = BenchmarkResult([], [], 0.0)

    async def write(number: int) -> None:
        async with settings.client(options=options) as client:
            due = began + number / load.writes
            while due < began + duration:
                await _CLOCK.sleep(max(0.0, due - _CLOCK.monotonic()))
                due += load.clients / load.writes
                await _write_one(client, start + os.urandom(KEY_BYTES), measured)
                if _CLOCK.monotonic() >= began + duration:
                    return

    await asyncio.gather(*(write(number) for number in range(load.clients)))
    return measured._replace(duration=_CLOCK.monotonic() - began)


async def _write_one(client: Client, key: bytes, measured: BenchmarkResult) -> None:
    began = _CLOCK.monotonic()
    try:
        await client.put(PutRequest(key, bytes(VALUE_BYTES)))
    except StoreError as error:
        measured.errors.append(str(error))
    measured.seconds.append(_CLOCK.monotonic() - began)


def judge(measured: BenchmarkResult, expected: int) -> int:
    """Print PASS or FAIL for a benchmark's throughput, slowest request and latency deviation.

    ``expected`` is the target number of writes per second. Return the exit code.
    """
    rate = len(measured.seconds) / measured.duration
    slowest, deviation = max(measured.seconds), statistics.pstdev(measured.seconds)
    verdicts = [
        (rate / expected > ENOUGH, f"Throughput is {rate:.0f} writes/s", f"Throughput too low: {rate:.0f} writes/s"),
        (
            slowest <= SLOWEST_SECONDS,
            f"Slowest request took {slowest:f}s",
            f"Slowest request took too long: {slowest:f}s",
        ),
        (deviation <= DEVIATION_SECONDS, f"Stddev is {deviation:f}s", f"Stddev too high: {deviation:f}s"),
    ]
    for text in sorted(set(measured.errors)):
        click.echo(f"FAIL: ERROR({text}) -> {measured.errors.count(text)}")
    for is_good, good, bad in verdicts:
        click.echo(f"PASS: {good}" if is_good else f"FAIL: {bad}")
    is_passed = not measured.errors and all(is_good for is_good, _, _ in verdicts)
    click.echo("PASS" if is_passed else "FAIL")
    return exit_codes.OK if is_passed else exit_codes.FAILURE

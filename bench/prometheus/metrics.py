"""The metrics server beside Prometheus (PEER) and VictoriaMetrics (SECOND PEER), which ``make peers`` installs.

``SEXTANT_BENCH_SCALE=0.1`` runs a tenth of the targets, scrapes or series. ``SEXTANT_PROMETHEUS`` and
``SEXTANT_VICTORIA_METRICS`` name other programs; with an empty value, VictoriaMetrics is left out.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

import numpy as np

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench.prometheus._fleet import fleet_queries, fleet_rules
from bench.prometheus._ingestion import adoption, remote_write, scrape_churn, timestamps
from bench.prometheus._queries import churn, dashboard, native_histograms
from bench.prometheus._servers import (
    ALSO_BESIDE,
    BESIDE,
    COMMANDS,
    OURS,
    PEER,
    Server,
    Targets,
    result,
    scaled,
    serving,
)
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promtool.tsdb_blocks import create_blocks_from_storage
from sextant._systems.prometheus.tsdb import Options, Storage

DAY = 86_400
STEP = 15
BOUNDS = ("0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1.0", "5.0", "+Inf")
QUERIES = {
    "sum of rates": "sum by (code) (rate(c_total[5m]))",
    "quantile": "histogram_quantile(0.99, sum by (le) (rate(b_bucket[5m])))",
    "all rates": "rate(c_total[5m])",
    "count of rates": "count(rate(c_total[5m]))",
    "sum": "sum(c_total)",
}


async def appended(server: Server) -> float:
    lines = (await server.get("/metrics")).decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("prometheus_tsdb_head_samples_appended"))


async def ingest(command: Sequence[str], count: int, series: int, interval: str, rounds: int) -> tuple[float, float]:
    """Return samples stored per processor second, and the processor seconds of a start after a kill."""
    targets = Targets(count, series)
    with scratch() as root:
        async with targets.scraped_every(interval) as config, serving(command, root / "data", config) as server:
            await server.until(f"sum(max_over_time(up[1h])) == {count}")
            await targets.rounds(1)
            samples, cpu = await appended(server), server.cpu
            await targets.rounds(rounds)
            rate = (await appended(server) - samples) / (server.cpu - cpu)
        async with serving(command, root / "data", {}) as server:
            await server.until("count(up)")
            return rate, server.cpu


def scrape() -> Iterable[Result]:
    rounds = scaled(240)
    rates, starts = zip(*(asyncio.run(ingest(command, 1, 50_000, "1s", rounds)) for command in COMMANDS), strict=True)
    yield result("scrape", rates, "samples/CPU s", f"{rounds} scrapes", "Scraping one target of 50,000 series")
    yield result(
        "restart",
        starts,
        "CPU s",
        "the scrapes are in the log",
        f"A restart after {rounds} scrapes of 50,000 series and a kill",
    )


def small_targets() -> Iterable[Result]:
    rates = [asyncio.run(ingest(command, 1000, 50, "15s", scaled(8)))[0] for command in COMMANDS]
    yield result("targets", rates, "samples/CPU s", "every 15 s", "Scraping 1,000 targets of 50 series")


async def resident(command: Sequence[str], count: int) -> float:
    targets = Targets(count, 10_000)
    with scratch() as root:
        async with targets.scraped_every("15s") as config, serving(command, root / "data", config) as server:
            await server.until(f"count(sum_over_time(up[1h]) >= 4) == {count}", pause=2)
            return server.resident_mib


def memory() -> Iterable[Result]:
    count = scaled(100)
    sizes = [asyncio.run(resident(command, count)) for command in COMMANDS]
    yield result(
        "memory",
        sizes,
        "MiB",
        f"resident after four scrapes of {count} targets of 10,000 series",
        f"Memory with {count * 10_000:,} series",
    )


async def write_day(data: Path, start: int, targets: int) -> int:
    """Store a day of 100 counters and 10 histograms for each target, with one reset; return how many samples."""
    rng, storage, rows = np.random.default_rng(1), Storage(data, Options()), DAY // STEP
    names = [{"__name__": "c_total", "code": str(n % 10), "path": str(n // 10)} for n in range(100)]
    names += [{"__name__": "b_bucket", "le": bound, "path": str(n)} for n in range(10) for bound in BOUNDS]
    async with StandaloneHost("metrics") as host:
        await storage.start(host)
        for target in range(targets):
            series, sink = [labels_of(one | {"instance": str(target)}) for one in names], storage.target(())
            buckets = rng.poisson(3, (rows, 10, 10)).cumsum(axis=2).reshape(rows, 100)
            values = np.hstack([rng.poisson(rng.uniform(1, 200, 100), (rows, 100)), buckets]).cumsum(axis=0)
            reset = rng.integers(rows)
            values[reset:] -= values[reset]
            for row, sample in enumerate(values.astype(np.float64)):
                sink.write(Batch((start + row * STEP) * 1000 + target * 137, series, sample))
        storage.append(
            [Sample(labels_of({"__name__": "later"}), (start + 2 * DAY) * 1000, 1.0)]
        )  # the day gets compacted
        await storage.write_blocks()
        await storage.stop()
    return targets * rows * len(names)


async def query_seconds(command: Sequence[str], data: Path, start: int) -> list[float]:
    flags = () if command == OURS else ("--storage.tsdb.max-block-duration=2h",)  # no compaction meanwhile
    times, used = {"start": start + 600, "end": start + DAY - 60, "step": 60}, []
    async with serving(command, data, {}, *flags) as server:
        for query in QUERIES.values():
            assert b'"values"' in await server.get("/api/v1/query_range", query=query, **times), query
            before = server.cpu
            for _ in range(3):
                await server.get("/api/v1/query_range", query=query, **times)
            used.append((server.cpu - before) / 3)
    return used


def queries() -> Iterable[Result]:
    start, targets = int(CLOCK.now() // DAY - 2) * DAY, scaled(10)
    with scratch() as root:
        places = [root / "ours", root / "peer"]
        samples = asyncio.run(write_day(places[0], start, targets))
        if PEER:
            create_blocks_from_storage(str(places[0]), str(places[1]), duration=DAY * 1000, is_quiet=True)
        used = [
            asyncio.run(query_seconds(command, place, start)) for command, place in zip(COMMANDS, places, strict=False)
        ]
        sizes = [
            sum(file.stat().st_size for file in place.glob("**/01*/**/*") if file.is_file()) / samples
            for place in places
        ]
    for number, (name, query) in enumerate(QUERIES.items()):
        yield result(name, [1 / one[number] for one in used], "queries/CPU s", query)
    how = f"all five, {targets * 100} series over a day in steps of 1m, with JSON"
    yield result(
        "queries",
        [len(one) / sum(one) for one in used],
        "queries/CPU s",
        how,
        f"Five range queries over a day of {targets * 100:,} series",
    )
    yield result(
        "disk",
        sizes,
        "B/sample",
        "blocks with their index; the peer's are exported in its format",
        "Size on disk of synthetic integer counters",
    )


def scenarios() -> Iterable[Scenario]:
    compared = partial(Scenario, peers=BESIDE)
    yield compared(
        "dashboard", "the first 30 queries of Grafana dashboards for node_exporter", dashboard, second_peer=ALSO_BESIDE
    )
    yield compared("fleet-rules", "the mixins' rules on 100 hosts and 1,000 pods, with appending", fleet_rules)
    yield compared("fleet-queries", "their expressions and dashboards, small queries, and the worst", fleet_queries)
    yield compared("churn", "a 7-day query over 6,000 short-lived series", churn, second_peer=ALSO_BESIDE)
    yield compared("histograms", "quantiles of native histograms", native_histograms)
    yield compared("timestamps", "scrapes of samples with their own timestamps", timestamps, second_peer=ALSO_BESIDE)
    yield compared("scrape-churn", "a target whose series change in every scrape", scrape_churn)
    yield compared("remote-write", "receiving remote write", remote_write, second_peer=ALSO_BESIDE)
    yield compared("adoption", "the first start on a data directory of Prometheus", adoption)
    yield compared("scrape", "one large target, then a restart", scrape)
    yield compared("targets", "many small targets", small_targets)
    yield compared("queries", "range queries over a day, and its size on disk", queries)
    yield compared("memory", "a million series", memory)

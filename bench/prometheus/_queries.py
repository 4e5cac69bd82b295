"""The CPU time of queries. All servers hold the same samples, and our results must equal those of Prometheus."""

import asyncio
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from bench import Result
from bench._machine import CLOCK, scratch
from bench.prometheus._data import INTERVAL, exporters, fleet, write_requests
from bench.prometheus._servers import (
    ALL_COMMANDS,
    COMMANDS,
    OURS,
    PEERS,
    PROMETHEUS,
    Server,
    difference,
    result,
    scaled,
    serving,
)
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch, TargetSink
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.promtool.tsdb_blocks import create_blocks_from_storage
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core.options import DAY, HOUR, MINUTE

Scrapes = Callable[[], Iterable[tuple[Labels, Batch]]]
Query = Mapping[str, object]
"""The parameters of a request to the query API. Those of a range query have a ``step``."""

DASHBOARD_QUERIES = 30
_VARIABLES = {"__rate_interval": "1m", "job": "node", "node": "host-0:9100", "ceph_hosts": "host-0"}
"""The values of Grafana's variables. Any other one matches everything."""


@dataclass(frozen=True, slots=True)
class Workload:
    """Scrapes, and named lists of queries over them."""

    scrapes: Scrapes
    queries: Mapping[str, Sequence[Query]]
    is_old: bool = False
    """Whether Prometheus gets the samples as blocks of one day. Otherwise they are in its head."""


async def _store(data: Path, workload: Workload) -> None:
    """Append the scrapes as the scrape manager does. Recent data is flushed as often as in a running server."""
    storage = Storage(data, Options())
    sinks: dict[Labels, TargetSink] = {}
    flushed = 0
    async with StandaloneHost("metrics") as host:
        await storage.start(host)
        for target, batch in workload.scrapes():
            if batch.time - flushed >= (DAY if workload.is_old else 30 * MINUTE):
                await storage.write_blocks()
                flushed = batch.time
            if target not in sinks:
                sinks[target] = storage.target(target)
            sinks[target].write(batch)
        await storage.write_blocks()
        await storage.stop()


async def ask(server: Server, query: Query) -> bytes:
    return await server.get("/api/v1/query_range" if "step" in query else "/api/v1/query", **query)


async def _ask_all(server: Server, queries: Sequence[Query]) -> list[bytes]:
    return [await ask(server, query) for query in queries]


def later(query: Query, seconds: int) -> Query:
    return {
        name: value + seconds if name in {"start", "end", "time"} and isinstance(value, int) else value
        for name, value in query.items()
    }


async def _milliseconds(server: Server, queries: Sequence[Query]) -> float:
    """Return the mean CPU time of a refresh, which moves the time range as Grafana does."""
    before, refreshes = server.cpu, 0
    while refreshes < 40 and server.cpu - before < 1:
        refreshes += 1
        await _ask_all(server, [later(query, refreshes * 15) for query in queries])
    return (server.cpu - before) / refreshes * 1000


async def _measure(workload: Workload, commands: Sequence[Sequence[str]]) -> dict[str, list[float]]:
    used: dict[str, list[float]] = {name: [] for name in workload.queries}
    ours: dict[str, list[bytes]] = {}
    with scratch() as root:
        await _store(root / "0", workload)
        if workload.is_old:
            create_blocks_from_storage(str(root / "0"), str(root / "1"), duration=DAY, is_quiet=True)
        for number, command in enumerate(commands):
            async with serving(command, root / str(number), {}) as server:
                if command != OURS and not (workload.is_old and command == PROMETHEUS):
                    for body in write_requests(workload.scrapes()):
                        await server.write(body)
                await server.settle()
                for name, queries in workload.queries.items():
                    answers = await _ask_all(server, queries)
                    assert any(b'"value' in answer for answer in answers), f"{name}: no result from {command}"
                    ours.setdefault(name, answers)
                    if command == PROMETHEUS:
                        for query, our_answer, answer in zip(queries, ours[name], answers, strict=True):
                            assert not (found := difference(our_answer, answer)), f"{query}: {found}"
                    used[name].append(await _milliseconds(server, queries))
    return used


def _graph(query: str, end: int, length: int, step: int) -> Query:
    return {"query": query, "start": (end - length) // 1000, "end": end // 1000, "step": step // 1000}


def _recent_start() -> int:
    """Return the start of 80 minutes of samples that end a few minutes ago."""
    return int(CLOCK.now() * 1000) // MINUTE * MINUTE - 85 * MINUTE


def _panel_queries(panels: Sequence[Any], end: int) -> Iterator[Query]:
    for panel in panels:
        for target in panel.get("targets", ()):
            if "node_" in target.get("expr", "") and not target.get("hide"):
                query = re.sub(r"\$\{?(\w+)\}?", lambda match: _VARIABLES.get(match[1], ".*"), target["expr"])
                is_instant = target.get("instant") and not target.get("range")
                yield {"query": query, "time": end // 1000} if is_instant else _graph(query, end, HOUR, INTERVAL)
        yield from _panel_queries(panel.get("panels", ()), end)


def dashboard() -> Iterable[Result]:
    """Measure Ceph's host dashboard, which ``make peers`` installs, and each file in the peers' ``dashboards``."""
    sources, hosts, start = exporters(), scaled(10), _recent_start()
    files = [*sorted(PEERS.glob("dashboards/*.json")), *PEERS.glob("benchmarks/**/host-details.json")]
    assert files, "there is no dashboard; run `make peers`"
    queries = {
        file.stem: list(_panel_queries(orjson.loads(file.read_bytes())["panels"], start + 68 * MINUTE))[
            :DASHBOARD_QUERIES
        ]
        for file in files
    }
    workload = Workload(lambda: fleet(sources, hosts, start, 320), queries)
    series = hosts * sum(len(exporter.series) for exporter in sources)
    for name, used in asyncio.run(_measure(workload, ALL_COMMANDS)).items():
        label = f"{len(queries[name])} queries of the dashboard `{name}`, 1 h"
        yield result(name, used, "CPU ms", f"a refresh; {series:,} series", label)


def churn() -> Iterable[Result]:
    pods, end = scaled(6000), int(CLOCK.now() * 1000) // DAY * DAY - DAY

    def scrapes() -> Iterator[tuple[Labels, Batch]]:
        lifetime = 7 * DAY // pods
        for pod in range(pods):
            target = labels_of({"pod": f"p{pod}"})
            series, born = [labels_of({"__name__": "job_cpu_seconds_total", "pod": f"p{pod}"})], pod * lifetime
            for scrape, value in enumerate([*np.arange(10) * (1.5 + pod % 7), STALE]):
                yield target, Batch(end - 7 * DAY + born + scrape * 9000, series, np.array([value]))

    texts = {"churn, rate": "sum(rate(job_cpu_seconds_total[5m]))", "churn, count": "count(job_cpu_seconds_total)"}
    queries = {name: [_graph(text, end, 7 * DAY, MINUTE)] for name, text in texts.items()}
    for name, used in asyncio.run(_measure(Workload(scrapes, queries, is_old=True), ALL_COMMANDS)).items():
        label = f"`{texts[name]}` over 7 days of {pods:,} short-lived series"
        yield result(name, used, "CPU ms", "in steps of 1 m; each series has 10 samples", label)


def native_histograms() -> Iterable[Result]:
    """Measure quantiles of log-normal latencies in schema 3. Debian's VictoriaMetrics has no native histograms."""
    count, start = scaled(60), _recent_start()

    def scrapes() -> Iterator[tuple[Labels, Batch]]:
        random = np.random.default_rng(1)
        series = [labels_of({"__name__": "h", "handler": str(number)}) for number in range(count)]
        buckets, sums = np.zeros((count, 200)), np.zeros(count)
        for scrape in range(320):
            seconds = random.lognormal(-3, 0.7, (count, 50))
            np.add.at(buckets, (np.arange(count)[:, None], np.ceil(np.log2(seconds) * 8).astype(int) + 150), 1)
            sums += seconds.sum(axis=1)
            histograms = {
                place: Histogram(
                    3, sum(row), float(sums[place]), positive={at - 150: size for at, size in enumerate(row) if size}
                )
                for place, row in enumerate(buckets.tolist())
            }
            yield (), Batch(start + scrape * INTERVAL, series, np.zeros(count), histograms=histograms)

    texts = {
        "histograms, each": "histogram_quantile(0.9, rate(h[5m]))",
        "histograms, sum": "histogram_quantile(0.9, sum(rate(h[5m])))",
    }
    queries = {name: [_graph(text, start + 68 * MINUTE, HOUR, INTERVAL)] for name, text in texts.items()}
    for name, used in asyncio.run(_measure(Workload(scrapes, queries), COMMANDS)).items():
        yield result(name, used, "CPU ms", "over 1 h", f"`{texts[name]}` of {count} native histograms")

"""The cost of ingestion. All servers get the same samples, and our results must equal those of Prometheus."""

import asyncio
import os
import re
import shutil
import signal
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from urllib.parse import parse_qs

from bench import Result
from bench._machine import CLOCK, scratch
from bench.prometheus._data import INTERVAL, SAMPLES_PER_SEND, Exporter, exporters, fleet, write_requests
from bench.prometheus._servers import (
    ALL_COMMANDS,
    OURS,
    PROMETHEUS,
    Server,
    difference,
    listening,
    result,
    scaled,
    scrape_job,
    serving,
)
from bench.prometheus._wal import write_wal
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._shared.wire.http.messages import Request, Response

Figures = tuple[float, list[bytes]]
"""A measurement, and the server's answers to ``_summary``."""

WARM_UP_SCRAPES = 2
CONTAINER_SERIES = 60
"""How many series share a timestamp, as those of one container do in cAdvisor."""


async def _summary(server: Server, start: int, scrapes: int) -> list[bytes]:
    """Query the count and the sum of the samples of a counter and a gauge, and the series of each metric."""
    await server.flush()
    end, window = start + scrapes * INTERVAL - 1, f"[{scrapes * INTERVAL}ms]"
    queries = [
        f"{function}_over_time({metric}{window})"
        for function in ("count", "sum")
        for metric in ("node_cpu_seconds_total", "go_memstats_alloc_bytes")
    ]
    queries.append('count by (__name__) ({__name__=~"(node|go|prometheus)_.+"})')
    answers = [await server.get("/api/v1/query", query=query, time=end / 1000) for query in queries]
    assert any(b'"value"' in answer for answer in answers), f"no result from {server.command}"
    return answers


def _checked(figures: Sequence[Figures]) -> list[float]:
    for ours, theirs in zip(figures[0][1], figures[1][1], strict=True):
        assert not (found := difference(ours, theirs)), found
    return [figure for figure, _ in figures]


def _start_of(scrapes: int) -> int:
    return int(CLOCK.now() * 1000) - (scrapes + 4) * INTERVAL


def _exposed(labels: Labels, container: int) -> str:
    escapes = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})
    pairs = [f'{name}="{value.translate(escapes)}"' for name, value in labels if name != NAME]
    return dict(labels)[NAME] + "{" + ",".join([*pairs, f'container="c{container}"']) + "}"


def _pages(sources: Sequence[Exporter], start: int, scrapes: int) -> list[bytes]:
    """Render consecutive scrapes of four copies of the exporters' pages, with timestamps as cAdvisor has them.

    Each group of series has its own timestamp, and one in five repeats its previous sample.
    """
    parts = [(exporter, copy, exporter.history(scrapes, copy)) for copy in range(4) for exporter in sources]
    heads = [_exposed(labels, number) for number, (exporter, _, _) in enumerate(parts) for labels in exporter.series]
    rows = [[value for _, _, values in parts for value in values[scrape].tolist()] for scrape in range(scrapes)]
    pages = []
    for scrape in range(scrapes):
        lines = []
        for group, first in enumerate(range(0, len(heads), CONTAINER_SERIES)):
            taken = scrape - (scrape > 0 and (scrape + group) % 5 == 0)
            time = start + taken * INTERVAL + (group * 7919 + taken * 104_729) % 9000
            members = slice(first, first + CONTAINER_SERIES)
            pairs = zip(heads[members], rows[taken][members], strict=True)
            lines += [
                f"{head} {repr(value).removesuffix('.0').replace('nan', 'NaN')} {time}\n" for head, value in pairs
            ]
        pages.append("".join(lines).encode())
    return pages


async def _scrape(command: Sequence[str], pages: Sequence[bytes], targets: int, start: int) -> Figures:
    """Return the CPU microseconds for each sample after the first scrapes, which create the series."""
    pages = [*[pages[0]] * WARM_UP_SCRAPES, *pages]
    served: Counter[str] = Counter()

    async def answer(request: Request) -> Response:
        target = parse_qs(request.raw_query)["target"][0]
        served[target] += 1
        return Response(
            200, [("content-type", "text/plain; version=0.0.4")], pages[min(served[target], len(pages)) - 1]
        )

    async def reach(scrapes: int) -> int:
        while len(served) < targets or min(served.values()) < scrapes:
            await CLOCK.sleep(0.05)
        return served.total()

    with scratch() as root:
        async with listening(answer) as address:
            config = {"scrape_configs": [scrape_job(address, targets, "5s")]}  # a timeout would lose a page
            async with serving(command, root / "data", config) as server:
                first, before = await reach(WARM_UP_SCRAPES + 1), server.cpu
                samples = (await reach(len(pages)) - first) * pages[0].count(b"\n")
                used = server.cpu - before
                await reach(len(pages) + 1)
                return used / samples * 1e6, await _summary(server, start, len(pages) - WARM_UP_SCRAPES)


def timestamps() -> Iterable[Result]:
    targets, scrapes = scaled(20), max(8, scaled(24))
    start = _start_of(scrapes)
    pages = _pages(exporters(), start, scrapes)
    used = _checked([asyncio.run(_scrape(command, pages, targets, start)) for command in ALL_COMMANDS])
    series = pages[0].count(b"\n")
    how = f"{scrapes} scrapes of {targets} targets of {series:,} series"
    yield result("timestamps", used, "CPU µs", how, "Scraping a sample with its own timestamp")


def _changing_page(series: int, scrape: int, replaced: int, absent: int) -> bytes:
    """Render a scrape in which ``replaced`` and ``absent`` percent of the series, spread evenly, have changed."""
    return "".join(
        f'pod_metric_{n * 20 // series}{{namespace="team-{n % 7}",pod="web-{n}-{(scrape * replaced + n) // 100}"}} '
        f"{scrape * n}\n"
        for n in range(series)
        if (scrape + n) * absent % 100 >= absent
    ).encode()


async def _scrape_changing(command: Sequence[str], pages: Sequence[bytes]) -> tuple[float, Figures]:
    """Return the resident MiB, and the CPU milliseconds for each scrape after the first ones."""
    requests: asyncio.Queue[None] = asyncio.Queue()
    remaining = iter(pages)
    is_ready = False

    async def answer(_request: Request) -> Response:
        if not is_ready:
            return Response(503, [], b"")
        requests.put_nowait(None)
        return Response(200, [("content-type", "text/plain; version=0.0.4")], next(remaining, b""))

    with scratch() as root:
        async with (
            listening(answer) as address,
            serving(command, root / "data", {"scrape_configs": [scrape_job(address, 1, "1s")]}) as server,
        ):
            is_ready, readings = True, []
            for _ in range(len(pages) + 1):
                await requests.get()
                readings.append(server.own_cpu)
            used = (readings[-1] - readings[WARM_UP_SCRAPES]) / (len(pages) - WARM_UP_SCRAPES)
            memory = server.resident_mib
            queries = [f"{function}_over_time(pod_metric_3[10m])" for function in ("count", "sum")]
            answers = [await server.get("/api/v1/query", query=query) for query in queries]
            assert all(b'"value"' in found for found in answers), f"no result from {command}"
            return memory, (used * 1e3, [re.sub(rb'"value":\[[\d.]+', b'"value":[0', found) for found in answers])


def scrape_churn() -> Iterable[Result]:
    series, scrapes = scaled(20_000), max(4, scaled(12))
    for name, replaced, absent in (("stable", 0, 0), ("1 % replaced", 1, 0), ("5 % absent", 0, 5)):
        pages = [_changing_page(series, scrape, replaced, absent) for scrape in range(WARM_UP_SCRAPES + scrapes)]
        runs = [asyncio.run(_scrape_changing(command, pages)) for command in (OURS, PROMETHEUS)]
        label = f"A scrape of {series:,} series, {name}"
        yield result(name, _checked([figures for _, figures in runs]), "CPU ms", f"mean of {scrapes}", label)
        yield result(f"{name}, memory", [memory for memory, _ in runs], "MiB", f"resident after {len(pages)} scrapes")


async def _receive(command: Sequence[str], requests: Sequence[bytes], start: int, scrapes: int) -> Figures:
    """Return the CPU microseconds for each sample, including the creation of the series."""
    with scratch() as root:
        async with serving(command, root / "data", {}) as server:
            await server.settle()
            before = server.cpu
            for body in requests:
                await server.write(body)
            await server.settle()
            used = server.cpu - before
            return used / (len(requests) * SAMPLES_PER_SEND) * 1e6, await _summary(server, start, scrapes)


def remote_write() -> Iterable[Result]:
    sources, hosts, scrapes = exporters(), scaled(40), 100
    start = _start_of(scrapes)
    requests = list(write_requests(fleet(sources, hosts, start, scrapes)))
    used = _checked([asyncio.run(_receive(command, requests, start, scrapes)) for command in ALL_COMMANDS])
    series = hosts * sum(len(exporter.series) for exporter in sources)
    how = f"{scrapes} samples of {series:,} series"
    yield result("remote write", used, "CPU µs", how, "Receiving a sample by remote write 1.0")


async def _fill(data: Path, requests: Iterable[bytes]) -> None:
    async with serving(PROMETHEUS, data, {}) as server:
        for body in requests:
            await server.write(body)


async def _adopt(command: Sequence[str], data: Path, start: int, scrapes: int) -> tuple[float, Figures]:
    async with serving(command, data, {}) as server:
        return server.cpu, (server.peak_mib, await _summary(server, start, scrapes))


async def _replay(data: Path) -> None:
    """Let Prometheus write the head chunks that it keeps beside a WAL, which shorten its next start."""
    async with serving(PROMETHEUS, data, {}) as server:
        os.kill(server.pid, signal.SIGTERM)
        while (data / "lock").exists():
            await CLOCK.sleep(0.05)


def adoption() -> Iterable[Result]:
    """Measure the start on a WAL that Prometheus has filled by remote write."""
    return _adoption(lambda data, scrapes: asyncio.run(_fill(data, write_requests(scrapes))))


def adoption_of_scrapes() -> Iterable[Result]:
    """Measure the start on a generated WAL of the same samples, which takes seconds to make instead of minutes."""

    def fill(data: Path, scrapes: Iterable[tuple[Labels, Batch]]) -> None:
        write_wal(data / "wal", scrapes)
        asyncio.run(_replay(data))

    return _adoption(fill)


def _adoption(fill: Callable[[Path, Iterable[tuple[Labels, Batch]]], None]) -> Iterable[Result]:
    """Start both servers on copies of a directory with almost three hours of samples in Prometheus' WAL."""
    sources, hosts, scrapes = exporters(), scaled(14), 700
    start = _start_of(scrapes)
    with scratch() as root:
        fill(root / "peer", fleet(sources, hosts, start, scrapes))
        shutil.copytree(root / "peer", root / "ours")
        size = sum(file.stat().st_size for file in (root / "peer" / "wal").iterdir())
        ours = asyncio.run(_adopt(OURS, root / "ours", start, scrapes))
        peer = asyncio.run(_adopt(PROMETHEUS, root / "peer", start, scrapes))
    samples = scrapes * hosts * sum(len(exporter.series) for exporter in sources)
    how = f"until ready, on {samples:,} samples in a WAL of {size / 1e6:.0f} MB"
    memory, start_on = (
        _checked([ours[1], peer[1]]),
        f"first start on Prometheus' WAL of {samples / 1e6:.1f} million samples",
    )
    yield result("adoption, time", [ours[0], peer[0]], "CPU s", how, f"CPU time of the {start_on}")
    yield result("adoption, memory", memory, "MiB", how, f"Peak memory of the {start_on}")

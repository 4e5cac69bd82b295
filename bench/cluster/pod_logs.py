"""Pods' output: the processor time that storing it takes, and how long a search of a million lines takes."""

import asyncio
import json
import logging
import random
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench.cluster._flash_wear import wear
from sextant._systems.collector.exporters.explorer import log_queries
from sextant._systems.collector.exporters.explorer.output_store import OutputStore
from sextant._systems.collector.exporters.explorer.search import Search
from sextant._systems.collector.exporters.explorer.store import Store
from sextant._systems.collector.receivers.pod_logs.resources import resource_of
from sextant._systems.collector.receivers.pod_logs.streams import Run, Stream
from sextant._systems.collector.receivers.stanza.records import log_records
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

LINES = 1_000_000
RATE, SECONDS, PODS = 2000, 20, 20
MAX_BYTES = 256 << 20
WORDS = ("request", "finished", "cart", "user", "cache", "miss", "retry", "upstream", "order", "saved", "for", "in")
TRACEBACK = ("Traceback (most recent call last):", *('  File "/app/a.py", line 7, in f', "    g()") * 5, "KeyError: 1")
SEARCHES = {
    "word": (log_queries.logs, "deadlock"),
    "operators": (log_queries.logs, '(deadlock OR "no such table") NOT level:info'),
    "comparison": (log_queries.logs, "status>=504"),
    "duration": (log_queries.logs, "duration>10s"),
    "field": (log_queries.logs, "user:nobody"),
    "regex": (log_queries.logs, r"/dead(lock|line) \d+/"),
    "regex_without_word": (log_queries.logs, r"/[a-z]+@[a-z]+/"),
    "regex_with_common_word": (log_queries.logs, r"/cart \d{7}/"),
    "regex_under_or": (log_queries.logs, r"deadlock OR /e\d{9}/ OR /[a-z]+@[a-z]+/"),
    "regex_under_not": (log_queries.logs, r"NOT /cart|\d|e/"),
    "regex_on_field": (log_queries.logs, r"path:/.*\.\w+/"),
    "regex_on_other_field": (log_queries.logs, r"user:/[a-z]+\d/"),
    "wildcard_on_field": (log_queries.logs, "path:*.php"),
    "comparison_without_index": (log_queries.logs, "user>200000"),
    "histogram": (log_queries.histogram, "cache"),
    "histogram_of_field": (log_queries.histogram, "path:/cart/*"),
    "histogram_of_regex": (log_queries.histogram, r"/[a-z]+\W/"),
    "patterns": (log_queries.patterns, "level>=error"),
}
"""The searches for records match nothing, so they read every line."""
_ANSWERS = {log_queries.logs: "Lines with", log_queries.histogram: "Histogram of", log_queries.patterns: "Patterns of"}


def cri_lines(chance: random.Random, count: int, time: float) -> list[bytes]:
    """Return about ``count`` lines: access log, JSON, logfmt and text in equal parts, and now and then a traceback."""
    stamp = f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%S.%f}"
    lines: list[str] = []
    while len(lines) < count:
        text, number = " ".join(chance.choices(WORDS, k=5)), chance.randrange(10**5)
        level, status = chance.choice((("info", 200),) * 18 + (("warn", 404), ("error", 500)))
        forms = (
            f'INFO:     10.88.0.1:{number} - "GET /cart/{number} HTTP/1.1" {status}',
            json.dumps({"time": stamp, "level": level, "msg": text, "status": status, "user": number}),
            f'time={stamp} level={level} msg="{text}" duration={number % 900}ms',
            f"{stamp} {level.upper()} [shop.cart] {text} {number}",
        )
        lines += TRACEBACK if number < 200 else [forms[number % 4]]
    return [f"{stamp}{index % 1000:03}Z stdout F {line}\n".encode() for index, line in enumerate(lines)]


def fill(output: OutputStore, now: float, count: int) -> None:
    chance, batches = random.Random(1), count // 1000
    for batch in range(batches):
        stream, pod = Stream(), f"web-{batch % PODS}"
        stream.add_cri_lines(line[:-1] for line in cri_lines(chance, 1000, now - 3600 * (1 - batch / batches)))
        stream.flush(0, is_end=True)
        resource = resource_of(Run("shop", pod, pod, "app", 0), None)
        for entry in stream.records:
            entry.resource = resource
        output.add(log_records(stream.records).resource_logs, round(now * 1e9), MAX_BYTES)


def search() -> Iterator[Result]:
    logger, now = logging.getLogger("bench"), CLOCK.now()
    with scratch() as directory:
        sources = log_queries.Sources(Store(directory, MAX_BYTES, logger), output := OutputStore(directory, logger))
        fill(output, now, LINES)
        how = f"{LINES:,} lines of {PODS} pods in {output.size >> 20} MiB, the best of three"
        for name, (answer, query) in SEARCHES.items():
            times = []
            for _ in range(3):
                began = CLOCK.monotonic()
                answer(Search(round(now * 1e9), query=query), sources)
                times.append(CLOCK.monotonic() - began)
            label = f"{_ANSWERS[answer]} `{query}`"
            yield Result(f"pod_logs.search.{name}", min(times), "s", how, label=label)
        sources.store.close()
        output.close()


async def storing(directory: Path) -> float:
    """Return the share of a core that a collector takes while pods write ``RATE`` lines a second."""
    files = [directory / "pods" / f"shop_web-{number}_{number}" / "app" / "0.log" for number in range(PODS)]
    for file in files:
        file.parent.mkdir(parents=True)
    async with Cluster(ClusterOptions(controllers=(), scheduler=False, listen=True)) as cluster:
        receiver = {"auth_type": "kubeConfig", "kube_config_path": str(cluster.kubeconfig)}
        config = {
            "receivers": {
                "pod_logs": receiver | {"directory": str(directory), "log_directories": [f"{directory}/pods"]}
            },
            "exporters": {"explorer": {"directory": str(directory), "endpoint": "127.0.0.1:0"}},
            "service": {
                "telemetry": {"metrics": {"level": "none"}, "logs": {"level": "error"}},
                "pipelines": {"logs": {"receivers": ["pod_logs"], "exporters": ["explorer"]}},
            },
        }
        (file := directory / "collector.json").write_text(json.dumps(config))
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "sextant", "run", "otelcol", f"--config={file}"
        )
        try:
            chance = random.Random(1)
            while not (directory / "pod-output.db").exists():
                if process.returncode is not None:
                    raise RuntimeError("the collector has ended")
                await write(files, chance, 1)
            before, began = cpu_of(process.pid), CLOCK.monotonic()
            await write(files, chance, SECONDS)
            await CLOCK.sleep(2)
            used, seconds = cpu_of(process.pid) - before, CLOCK.monotonic() - began
        finally:
            process.terminate()
            await process.wait()
    return used / min(seconds, SECONDS)


async def write(files: list[Path], chance: random.Random, seconds: int) -> None:
    began = CLOCK.monotonic()
    for tick in range(1, 10 * seconds + 1):
        for file in files:
            with file.open("ab") as log:
                log.writelines(cri_lines(chance, RATE // 10 // len(files), CLOCK.now()))
        await CLOCK.sleep(max(began + tick / 10 - CLOCK.monotonic(), 0))


def store() -> Iterator[Result]:
    with scratch() as directory:
        share = asyncio.run(storing(directory))
    label = f"Storing {RATE:,} lines a second from {PODS} pods"
    yield Result("pod_logs.store", 100 * share, "% of a core", f"the collector, over {SECONDS} s", label=label)


def scenarios() -> list[Scenario]:
    return [
        Scenario("search", "searches of a million stored lines", search),
        Scenario("store", "the collector's processor time for 2,000 lines a second", store),
        Scenario("wear", "disk writes for one line a second; needs root", wear),
    ]

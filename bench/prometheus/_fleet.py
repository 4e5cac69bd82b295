"""The CPU time of the mixins' rules and dashboards on 100 hosts and 1,000 pods. Results must equal Prometheus'."""

import asyncio
import contextlib
import hashlib
import os
import pickle
import shutil
import signal
import sys
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import mean, median
from typing import Any

import numpy as np
import orjson

from bench import Result
from bench._machine import CLOCK, scratch
from bench.prometheus._fleet_samples import END, INTERVAL, START, History, histories
from bench.prometheus._fleet_series import Pod
from bench.prometheus._fleet_server import write_blocks
from bench.prometheus._mixins import dashboard_queries, first_level_records, manifests, recording_rules, rule_groups
from bench.prometheus._queries import Query, ask, later
from bench.prometheus._servers import OURS, PEER, PEERS, PROMETHEUS, Server, difference, result, scaled, serving
from sextant._shared.promlib.model.labels import NAME, labels_of
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.remote.compression import pack

NOW = END // 1000 - 240
"""The time of the first queries, in seconds. Recorded series end here, and scraped ones go on."""
FULL_ROUNDS, ALL_ROUNDS = 3, 15
"""How often all queries are refreshed, and how often those whose ratio is uncertain."""
SHORT_MILLISECONDS, SUSPECT_RATIO = 3, 1.5
"""A ratio is uncertain if either server takes less CPU time than this, or if it may be among the worst."""
ROUND_SECONDS = 8
"""The evaluation interval of all rule groups, and how far a refresh moves a query."""
_SEED_VERSION = b"1"
"""Part of the name of the cached data. Change it along with the samples or with how they are stored."""
_ONE_HEAD = "--storage.tsdb.min-block-duration=4h"
"""Lets Prometheus accept one whole series after another. It keeps 80 minutes in its head with or without this."""
_KINDS = {
    "dashboards": "queries of a fleet's dashboards",
    "rules": "expressions of a fleet's rules, as queries",
    "small": "small queries across a few targets",
    "irregular": "queries of series with NaN, late samples or a new schema",
}
_IRREGULAR = {
    "late histograms": 'histogram_quantile(0.9, sum(rate(app_latency_seconds{job="late"}[5m])))',
    "schema change": 'histogram_quantile(0.9, sum(rate(app_latency_seconds{job="rescaled"}[5m])))',
    "maximum with NaN": 'max_over_time(app_error_ratio{job="late"}[1h])',
    "average with NaN": 'avg_over_time(app_error_ratio{job="late"}[1h])',
}
_SMALL = (
    'up{job="apiserver"}',
    "node_load1{HOSTS}",
    "1 - node_memory_MemAvailable_bytes{HOSTS} / node_memory_MemTotal_bytes{HOSTS}",
    'rate(node_network_receive_bytes_total{HOSTS,device="eth0"}[5m])',
    'avg by (instance) (rate(node_cpu_seconds_total{HOSTS,mode="idle"}[5m]))',
    "max_over_time(node_load5{HOSTS}[10m])",
    "topk(3, node_filesystem_avail_bytes{HOSTS})",
    'sum(rate(app_requests_total{job="late"}[5m]))',
    'sum by (pod) (container_memory_working_set_bytes{pod=~"app-0-.*",container!=""})',
    'histogram_quantile(0.9, sum by (le) (rate(rest_client_request_duration_seconds_bucket{job="apiserver"}[5m])))',
)


async def _recorded(server: Server, rule: Any, offset: int) -> History:
    """Return what a recording rule would have written until ``NOW``."""
    times = np.arange(START + offset, NOW * 1000, INTERVAL)
    query = {"query": rule["expr"], "start": times[0] / 1000, "end": times[-1] / 1000, "step": INTERVAL // 1000}
    found = orjson.loads(await ask(server, query))["data"]["result"]
    values = np.full((len(times), len(found)), ABSENT)
    for column, one in enumerate(found):
        points = np.array(one["values"], np.float64)
        values[times.searchsorted(points[:, 0] * 1000 - 1), column] = points[:, 1]
    series = [labels_of(one["metric"] | {NAME: rule["record"]} | rule.get("labels", {})) for one in found]
    return History(series, times, values, appended=range(len(times)))


async def _queries(server: Server) -> dict[str, Query]:
    """Return all queries, by names that start with their kind and a slash."""
    last_hour = {"start": NOW - 3600, "end": NOW, "step": 15}
    queries = {f"dashboards/{name}": query for name, query in (await dashboard_queries(server, NOW)).items()}
    for number, rule in enumerate(rule for group in rule_groups() for rule in group["rules"]):
        queries[f"rules/{rule.get('record') or rule['alert']}#{number}"] = {"query": rule["expr"], "time": NOW}
    for number, template in enumerate(_SMALL):
        text = template.replace("HOSTS", 'instance=~"node-[0-3]"')
        queries[f"small/instant#{number}"] = {"query": text, "time": NOW}
        queries[f"small/range#{number}"] = {"query": text, **last_hour}
    return queries | {f"irregular/{name}": {"query": text, **last_hour} for name, text in _IRREGULAR.items()}


async def prepared() -> Path:
    """Return a directory with both servers' data and the queries. It is generated once, in the peers' folder."""
    if not PEER:
        sys.exit("error: this scenario needs prometheus; run `make peers`")
    digest = hashlib.sha256(_SEED_VERSION + b"".join(manifests().values())).hexdigest()
    root = PEERS / "fleet" / f"{scaled(100)}-{digest[:8]}"
    if (root / "queries.json").exists():
        return root
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    stored = histories(scaled(100))
    async with serving(PROMETHEUS, root / "peer", {}, _ONE_HEAD) as server:
        for body in (body for history in stored for body in history.write_requests()):
            await server.write(body)
        for number, rule in enumerate(recording_rules()):
            stored.append(await _recorded(server, rule, 250 * number % INTERVAL))
            for body in stored[-1].write_requests():
                await server.write(body)
        queries = await _queries(server)
    (root / "histories").write_bytes(pickle.dumps(stored))
    await write_blocks(root / "ours", stored)
    (root / "queries.json").write_bytes(orjson.dumps(queries))
    return root


@contextlib.asynccontextmanager
async def serving_fleet(command: Sequence[str]) -> AsyncIterator[tuple[Server, Path]]:
    """Run a server on a copy of the fleet's data, and give it with its configuration file."""
    source, flags = await prepared(), [] if command == OURS else [_ONE_HEAD]
    with scratch() as root:
        shutil.copytree(source / ("ours" if command == OURS else "peer"), root / "data")
        if command == OURS:
            command = (sys.executable, "-m", "bench.prometheus._fleet_server", str(source / "histories"), *OURS[3:])
        async with serving(command, root / "data", {}, *flags) as server:
            await server.settle()
            yield server, root / "data.yml"


async def _new_pod(server: Server, number: int, matchers: str = "") -> bytes:
    """Return a remote write request for a copy of some pod, which lives for three rounds around round ``number``."""
    original = number * 9 * 13 % (scaled(100) * 10)
    name = Pod(original, original // 5, 0, (0, 0)).labels["pod"]
    query = {"query": f'{{pod="{name}",job!="node-exporter",{matchers}}}', "time": NOW}
    found = orjson.loads(await ask(server, query))["data"]["result"]
    series = [labels_of(one["metric"] | {"pod": f"{name}-{number}"}) for one in found]
    values = [float(one["value"][1]) for one in found]
    times = (NOW + (number + np.array([-1, 0, 2])) * ROUND_SECONDS) * 1000
    return next(History(series, times, np.array([values, values, [ABSENT] * len(values)])).write_requests(), pack(b""))


@dataclass(frozen=True, slots=True)
class Measured:
    """A query's first and a later response, and the CPU milliseconds of its first run and of each refresh."""

    responses: list[bytes]
    first: float
    refreshes: list[float]


async def _round(server: Server, queries: Mapping[str, Query], number: int, measured: dict[str, Measured]) -> None:
    """Let one pod appear and one end, then send the queries. No CPU time between two of them goes uncounted."""
    await server.write(await _new_pod(server, number))
    await CLOCK.sleep(0.05)  # for the rest of the write's work
    clock = server.own_cpu
    for name, query in queries.items():
        response = await ask(server, later(query, number * ROUND_SECONDS))
        before, clock = clock, server.own_cpu
        assert response, f"{name}: refused by {server.command}"
        if number:
            measured[name].refreshes.append((clock - before) * 1000)
        else:
            measured[name] = Measured([], (clock - before) * 1000, [])
        if number in (0, FULL_ROUNDS):
            measured[name].responses.append(response)


def _is_uncertain(both: Iterable[Measured]) -> bool:
    ours, peer = (median(one.refreshes) for one in both)
    return min(ours, peer) < SHORT_MILLISECONDS or ours > SUSPECT_RATIO * peer


async def _measure_queries() -> tuple[list[dict[str, Measured]], list[float]]:
    """Give both servers the same rounds in turn, since a short query's cost depends on what has run before it."""
    queries = orjson.loads((await prepared() / "queries.json").read_bytes())
    both: list[dict[str, Measured]] = [{}, {}]
    async with serving_fleet(OURS) as (ours, _), serving_fleet(PROMETHEUS) as (peer, _):
        for number in range(ALL_ROUNDS + 1):
            for server, measured in zip((ours, peer), both, strict=True):
                await _round(server, queries, number, measured)
            if number == FULL_ROUNDS:
                queries = {name: query for name, query in queries.items() if _is_uncertain(one[name] for one in both)}
        return both, [ours.resident_mib, peer.resident_mib]


def _worst(both: Sequence[Mapping[str, Measured]], rounds: int) -> list[tuple[str, list[float]]]:
    """Return each query with both servers' median over the first ``rounds`` refreshes, the highest ratio first."""
    medians = {name: [median(one[name].refreshes[:rounds]) for one in both] for name in both[0]}
    return sorted(medians.items(), key=lambda item: item[1][0] / max(item[1][1], 1e-6), reverse=True)


def fleet_queries() -> Iterable[Result]:
    both, sizes = asyncio.run(_measure_queries())
    ours, peer = both
    differences = {
        name: found
        for name in ours
        for found in map(difference, ours[name].responses, peer[name].responses, strict=False)
        if found
    }
    assert not differences, differences
    for kind, what in _KINDS.items():
        names = [name for name in ours if name.startswith(f"{kind}/")]
        empty = sum(b'"result":[]' in peer[name].responses[0] for name in names)
        used = [sum(mean(one[name].refreshes) for name in names) for one in both]
        yield result(
            f"queries, {kind}", used, "CPU ms", f"a refresh; {empty} have no result", f"CPU time of {len(names)} {what}"
        )
    used = [sum(query.first for query in one.values()) for one in both]
    yield result(
        "queries, first run",
        used,
        "CPU ms",
        "all of them after a start, with empty caches",
        "The first run of all of a fleet's queries",
    )
    for rank, (name, used) in enumerate(_worst(both, ALL_ROUNDS)[:10], 1):
        how = f"{name}; median of {len(ours[name].refreshes)} refreshes"
        yield result(f"worst query {rank}", used, "CPU ms", how, "A fleet's worst single query" if rank == 1 else "")
    name, used = _worst(both, FULL_ROUNDS)[0]
    label = "A fleet's worst single query, between heavy ones"
    yield result("worst query, full rounds", used, "CPU ms", f"{name}; median of {FULL_ROUNDS}", label)
    yield result("queries, memory", sizes, "MiB", "resident", "Memory after a fleet's queries")


async def _evaluations(server: Server) -> float:
    lines = (await server.get("/metrics")).decode().splitlines()
    assert not any(float(line.split()[-1]) for line in lines if line.startswith("prometheus_rule_evaluation_failures"))
    return sum(float(line.split()[-1]) for line in lines if line.startswith("prometheus_rule_evaluations_total"))


async def evaluate_rules(
    command: Sequence[str], file: Path, groups: Sequence[Any], rounds: int = 6
) -> tuple[list[float], list[bytes]]:
    """Return a server's CPU milliseconds for the first and a later round of rules, its memory, and what they wrote.

    A query offset moves the rules to ``NOW``. It is a multiple of the interval, so all servers use the same times.
    """
    count = sum(len(group["rules"]) for group in groups)
    async with serving_fleet(command) as (server, config):
        pods = [await _new_pod(server, number, '__name__!~".*:.*"') for number in range(2, 2 + rounds)]
        await CLOCK.sleep((NOW - CLOCK.now()) % ROUND_SECONDS)
        offset = round((CLOCK.now() - NOW) / ROUND_SECONDS) * ROUND_SECONDS
        timing = {"interval": f"{ROUND_SECONDS}s", "query_offset": f"{offset}s"}
        await asyncio.to_thread(file.write_bytes, orjson.dumps({"groups": [group | timing for group in groups]}))
        config.write_bytes(orjson.dumps({"rule_files": [str(file)]}))
        os.kill(server.pid, signal.SIGHUP)
        while b'"name"' not in await server.get("/api/v1/rules", group_limit=1):
            await CLOCK.sleep(0.1)
        began, marks = CLOCK.monotonic(), [(server.cpu, await _evaluations(server))]
        for number, pod in enumerate(pods, 1):
            await server.write(pod)
            await CLOCK.sleep(began + number * ROUND_SECONDS - CLOCK.monotonic())
            marks.append((server.cpu, await _evaluations(server)))
        spans = np.subtract([marks[1], marks[-1]], [marks[0], marks[2]]).tolist()
        figures = [*(seconds * 1000 * count / evaluations for seconds, evaluations in spans), server.resident_mib]
        written = f'count by (__name__) (last_over_time({{__name__=~".*:.*|ALERTS"}}[{ROUND_SECONDS}s]))'
        values = f'{{__name__=~"{"|".join(first_level_records())}"}}[{ROUND_SECONDS}s]'
        return figures, [
            await ask(server, {"query": text, "time": NOW + (rounds - 1) * ROUND_SECONDS}) for text in (written, values)
        ]


def first_rules() -> Iterable[Result]:
    return [found for found in fleet_rules(3) if found.scenario == "rules, first run"]


def fleet_rules(rounds: int = 6) -> Iterable[Result]:
    groups = rule_groups()
    count = sum(len(group["rules"]) for group in groups)
    with scratch() as root:
        ours, peer = (
            asyncio.run(evaluate_rules(command, root / "rules", groups, rounds)) for command in (OURS, PROMETHEUS)
        )
    assert not any(found := list(map(difference, ours[1], peer[1], strict=False))), found
    series = sum(int(one["value"][1]) for one in orjson.loads(peer[1][0])["data"]["result"])
    compared = len(orjson.loads(peer[1][1])["data"]["result"])
    first, usual, sizes = zip(ours[0], peer[0], strict=True)
    how = f"a round of {count} rules with a new pod; {series:,} series written, {compared:,} compared by value"
    yield result("rules", usual, "CPU ms", how, f"CPU time of a round of a fleet's {count} rules")
    yield result("rules, first run", first, "CPU ms", "with empty caches", "The first round of a fleet's rules")
    yield result("rules, memory", sizes, "MiB", f"resident after {rounds} rounds", "Memory after a fleet's rules")

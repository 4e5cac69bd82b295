"""A soak test of the metrics server beside Prometheus: 30 minutes with 200,000 active series.

Both servers scrape the same targets, evaluate the same rules, send alerts and remote write, receive remote write, and
read from a third server. The run has rounds. Each one changes all values and replaces a twentieth of the series, and
waits until both servers agree. Every third one ends with a reload, and two early ones with SIGKILL. At the end, all
earlier queries are asked again. Whether memory levels off is measured by ``bench.soak.soak``.

``SEXTANT_BENCH_SOAK_MINUTES`` sets the duration, and ``SEXTANT_BENCH_SCALE`` multiplies the number of targets.
"""

import asyncio
import contextlib
import os
import signal
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import numpy as np
import orjson

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench.prometheus._data import write_requests
from bench.prometheus._servers import (
    BESIDE,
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
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.prometheus.remote.compression import unpack
from sextant._systems.prometheus.remote.requests.decoding import decode_request
from sextant._tools.testkit.ports import free_port

MINUTES = float(os.environ.get("SEXTANT_BENCH_SOAK_MINUTES", "30"))
INTERVAL_SECONDS = 30 if MINUTES >= 10 else 6
TARGETS = scaled(40)
PODS, POD_SERIES = 100, 50
"""The pods of a target, and the series of a pod."""
POD_ROUNDS = 20
KILL_ROUNDS = (2, 4)
PATIENCE_SECONDS = 300
BLOCK_MINUTES = 4
"""Memory peaks in flushes and compactions, so the second half of a run must have several."""
COMMANDS = {"sextant": OURS, "prometheus": PROMETHEUS}
FORWARDED = {"action": "keep", "source_labels": ["__name__"], "regex": "soak_[0-4]"}
"""Remote write sends a tenth of the series, so that this process keeps up with both servers on a busy machine."""
RULES = [
    {"record": "instance:soak_0:sum", "expr": "sum by (instance) (soak_0)"},
    {"record": "pod:soak_1:ratio", "expr": "soak_1 / on (instance, pod) soak_2"},
    {"alert": "Hot", "expr": "soak_3 % 97 == 0", "for": "1s", "annotations": {"summary": "{{ $labels.pod }}"}},
    # last, so that it shows when the others have seen a round
    {"record": "soak:round:count", "expr": "count_values('round', soak_round)"},
]
QUERIES = (
    'count by (__name__) ({__name__=~"soak_1.*"})',
    'soak_7{instance="0"}',
    "instance:soak_0:sum",
    "quantile by (instance) (0.9, pod:soak_1:ratio)",
    "sum by (instance) (changes(soak_4[1h]))",
    "count by (instance) (last_over_time(soak_5[1h]))",
    "sum by (instance) (max_over_time(soak_6[1h]) - min_over_time(soak_6[1h]))",
    "irate(soak_clock_seconds_total[5m])",
    'ALERTS{alertstate="firing"}',
    "sum(sum_over_time(pushed[1h]))",
    "sum(sum_over_time(archived[2h]))",
)


class Surroundings:
    """The targets, and a remote write receiver and an Alertmanager for each server, behind one address."""

    def __init__(self) -> None:
        self.round = 0
        self.written: dict[str, dict[bytes, float]] = {name: {} for name in COMMANDS}
        """The last value of each series that a server has sent and not marked stale."""
        self.out_of_order: Counter[str] = Counter()
        """How many samples a server has sent that were not newer than the one before in their series."""
        self._newest: dict[tuple[str, bytes], int] = {}
        self.alerts: dict[str, set[str]] = {name: set() for name in COMMANDS}
        self._pages: dict[int, bytes] = {}

    def advance(self) -> None:
        self.round += 1
        self._pages.clear()

    async def __call__(self, request: Request) -> Response:
        _, server, *path = request.path.split("/")
        if not path:
            page = self._page(int(parse_qs(request.raw_query)["target"][0]))
            return Response(200, [("content-type", "text/plain; version=0.0.4")], page)
        body = await request.body(1 << 30)
        if path == ["write"]:
            self._receive(server, unpack(body))
        else:
            self.alerts[server].update(
                str([sorted(alert[part].items()) for part in ("labels", "annotations")]) for alert in orjson.loads(body)
            )
        return Response(200)

    def _page(self, target: int) -> bytes:
        """Render a target's metrics. Every fourth target has explicit timestamps."""
        if target not in self._pages:
            lines = [f"soak_round {self.round}\n"]
            for slot in range(PODS):
                pod = f'{{namespace="n{slot % 7}",pod="p{target}-{slot}-{(self.round + slot) // POD_ROUNDS}"}}'
                base = self.round * 31 + target * 17 + slot
                lines += [f"soak_{metric}{pod} {base + metric}\n" for metric in range(POD_SERIES)]
            self._pages[target] = "".join(lines).encode()
        if target % 4:
            return self._pages[target]
        now = int(CLOCK.now() * 1000)
        page = self._pages[target] + b"soak_clock_seconds_total %d\n" % now
        return page.replace(b"\n", b" %d\n" % now)

    def _receive(self, server: str, body: bytes) -> None:
        samples, values = decode_request(body, is_second=False).samples, self.written[server]
        for key, time, value in zip(samples.keys, samples.times.tolist(), samples.values.tolist(), strict=True):
            self.out_of_order[server] += time <= self._newest.get((server, key), 0)
            self._newest[server, key] = time
            if value != value:  # noqa: PLR0124 - a stale marker
                values.pop(key, None)
            else:
                values[key] = value


def _config(name: str, address: str, archive: str, rules: Path, reloads: int) -> JSONObject:
    """Return a server's configuration. Each reload changes it, which replaces the scrape loops."""
    job = scrape_job(address, TARGETS, f"{INTERVAL_SECONDS}s")
    job |= {"track_timestamps_staleness": True, "scrape_timeout": f"{INTERVAL_SECONDS * 1000 - reloads % 2}ms"}
    return {
        "global": {"evaluation_interval": f"{INTERVAL_SECONDS // 2}s"},
        "scrape_configs": [job],
        "rule_files": [str(rules)],
        "alerting": {"alertmanagers": [{"path_prefix": f"/{name}", "static_configs": [{"targets": [address]}]}]},
        "remote_write": [{"url": f"http://{address}/{name}/write", "write_relabel_configs": [FORWARDED]}],
        "remote_read": [{"url": f"{archive}/api/v1/read", "read_recent": True}],
    }


async def _push(servers: Iterable[Server], metric: str, value: float) -> None:
    series = [labels_of({"__name__": metric, "n": str(number)}) for number in range(2000)]
    (body,) = write_requests(
        [((), Batch(int(CLOCK.now() * 1000), series, np.arange(value, value + 2000, dtype=np.float64)))]
    )
    for server in servers:
        await server.write(body)


async def _agreement(check: Callable[[], Awaitable[str]]) -> None:
    """Wait until ``check`` finds no difference."""
    deadline = CLOCK.monotonic() + PATIENCE_SECONDS
    while found := await check():
        assert CLOCK.monotonic() < deadline, found
        if deadline - CLOCK.monotonic() < PATIENCE_SECONDS - INTERVAL_SECONDS:
            print(f"not yet equal: {found}", file=sys.stderr)
        await CLOCK.sleep(INTERVAL_SECONDS / 3)


class Soak:
    """The two servers, and what they have answered so far."""

    def __init__(self, root: Path, surroundings: Surroundings, address: str, archive: str) -> None:
        self.running = contextlib.AsyncExitStack()
        self.servers: Sequence[Server] = ()
        self.answers: dict[tuple[str, float], bytes] = {}
        """Prometheus' answers, by query and evaluation time."""
        self.memory: list[list[float]] = []
        """The peak resident memory of the servers in each round since the last kill."""
        self._root = root
        self._reloads = 0
        self._surroundings = surroundings
        self._ports = {name: free_port() for name in COMMANDS}
        rules = root / "rules.yml"
        rules.write_bytes(orjson.dumps({"groups": [{"name": "soak", "rules": RULES}]}))
        self._config: Callable[[str], JSONObject] = lambda name: _config(name, address, archive, rules, self._reloads)

    async def restart(self) -> None:
        """Kill the servers if they run, start them, and wait until they have scraped every target."""
        await self.running.aclose()
        started, flag = CLOCK.now(), f"--storage.tsdb.min-block-duration={BLOCK_MINUTES}m"
        self.memory = []
        self.servers = [
            await self.running.enter_async_context(
                serving(command, self._root / name, self._config(name), flag, port=self._ports[name])
            )
            for name, command in COMMANDS.items()
        ]
        await self._scraped_since(started)
        firing = 'ALERTS{alertstate="firing"}'
        for server in self.servers:  # an alert that ends before it has fired again gets no stale marker
            await server.until(f"absent(timestamp({firing}) < {started})", pause=2)
        await self._evaluated()
        for server in self.servers:  # the peak of replaying the WAL would hide growth
            server.reset_peak()

    async def reload(self) -> None:
        """Change the configuration, and wait until the servers have scraped every target."""
        self._reloads += 1
        for name, server in zip(COMMANDS, self.servers, strict=True):
            (self._root / f"{name}.yml").write_bytes(orjson.dumps(self._config(name)))
            os.kill(server.pid, signal.SIGHUP)
        for server in self.servers:
            await _agreement(partial(self._check_reloaded, server))
        await self._scraped_since(CLOCK.now())

    async def _check_reloaded(self, server: Server) -> str:
        """Check the scrape timeout, which is 1 ms short of the interval after an odd number of reloads."""
        is_odd = b"999ms" in await server.get("/api/v1/status/config")
        return "" if is_odd == self._reloads % 2 else f"{server.command} has not reloaded"

    async def _scraped_since(self, time: float) -> None:
        for server in self.servers:
            await server.until(f"count(timestamp(soak_round) > {time}) == {TARGETS}", pause=2)

    async def _evaluated(self) -> None:
        """Wait until the rules have seen this round's values of all targets, and its alerts fire."""
        evaluated = f'soak:round:count{{round="{self._surroundings.round}"}} == {TARGETS}'
        for server in self.servers:
            await server.until(f'{evaluated} unless on () ALERTS{{alertstate="pending"}}', pause=2)

    async def run_round(self) -> None:
        self._surroundings.advance()
        await _push(self.servers, "pushed", self._surroundings.round)
        await self._evaluated()
        await _agreement(self._compare_outputs)
        await _agreement(self._compare_queries)
        self.memory.append([server.peak_mib for server in self.servers])
        for server in self.servers:
            server.reset_peak()

    async def _compare_queries(self) -> str:
        time, answers = round(CLOCK.now() - 2, 3), {}
        for query in QUERIES:
            ours, theirs = [await server.get("/api/v1/query", query=query, time=time) for server in self.servers]
            if found := difference(ours, theirs) or ("" if b'"value"' in theirs else "no result"):
                return f"{query}: {found}"
            answers[query, time] = theirs
        self.answers |= answers
        return ""

    async def _compare_outputs(self) -> str:
        surroundings = self._surroundings
        assert not surroundings.out_of_order["sextant"], f"remote write out of order: {surroundings.out_of_order}"
        written = [values.items() for values in surroundings.written.values()]
        outputs: dict[str, Any] = {"remote write": written, "alerts": surroundings.alerts.values()}
        for name, (ours, theirs) in outputs.items():
            if ours != theirs or not ours:
                return f"{name}: {len(ours)} and {len(theirs)}, such as {list(set(ours) ^ set(theirs))[:2]}"
        return ""

    async def ask_again(self) -> None:
        """Check that kills, flushes and compactions have changed no earlier result."""
        for (query, time), theirs in self.answers.items():
            ours = await self.servers[0].get("/api/v1/query", query=query, time=time)
            assert not (found := difference(ours, theirs)), f"{query} at {time}: {found}"


async def _run(root: Path) -> tuple[Soak, Surroundings]:
    surroundings = Surroundings()
    async with listening(surroundings) as address, serving(PROMETHEUS, root / "archive", {}) as archive:
        await _push([archive], "archived", 0)
        soak, begun = Soak(root, surroundings, address, archive.url), CLOCK.monotonic()
        async with soak.running:
            await soak.restart()
            while CLOCK.monotonic() - begun < MINUTES * 60 or surroundings.round < max(KILL_ROUNDS) + 2:
                await soak.run_round()
                sizes = " and ".join(f"{size:.0f}" for size in soak.memory[-1])
                print(
                    f"{CLOCK.monotonic() - begun:.0f} s: round {surroundings.round} is equal; {sizes} MiB",
                    file=sys.stderr,
                )
                if surroundings.round in KILL_ROUNDS:
                    await soak.restart()
                elif surroundings.round % 3 == 0:
                    await soak.reload()
            await soak.ask_again()
    return soak, surroundings


def soak_test() -> Iterable[Result]:
    with scratch() as root:
        soak, surroundings = asyncio.run(_run(root))
    later = np.array_split(np.array(soak.memory), 2)[1].max(axis=0)
    how = (
        f"{TARGETS * PODS * POD_SERIES:,} series; {surroundings.round} rounds with {len(soak.answers)} equal results"
        f" and {len(surroundings.alerts['sextant'])} equal alerts"
    )
    yield result("soak, memory", later.tolist(), "MiB", how, "Peak memory late in the soak test")


def scenarios() -> Iterable[Scenario]:
    yield Scenario("run", "30 minutes beside Prometheus, with churn, rules, reloads and kills", soak_test, BESIDE)

"""The metrics server through three retention periods, with scrapes, rules, alerts, remote write and queries.

Every target is replaced after 48 minutes, and each pod that it reports on after 24. Blocks are a thirtieth as long as
by default: 4 minutes, compacted to 48. The retention is a multiple of that, so all thirds have the same compactions.
"""

from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from urllib.parse import urlencode

import orjson

from bench._machine import CLOCK
from bench.prometheus._servers import listening, scaled
from bench.soak._thirds import Peaks, run_thirds
from bench.soak._time import SkippingLoop
from sextant._cluster.installed import installed
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.memory import share_malloc_arena
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.prometheus.factory import MetricsConfig, create
from sextant._tools.testkit.ports import free_port

TARGETS, PODS, POD_SERIES = 4, scaled(50), 50
POD_MINUTES, BLOCK_MINUTES = 24, 48
RETENTION_MINUTES = 2 * BLOCK_MINUTES
HOW = f"{TARGETS * PODS * POD_SERIES:,} active series; three retention periods of {RETENTION_MINUTES} minutes"
FLAGS = {
    "storage.tsdb.min-block-duration": f"{BLOCK_MINUTES // 12}m",
    "storage.tsdb.max-block-duration": f"{BLOCK_MINUTES}m",
    "storage.tsdb.retention.time": f"{RETENTION_MINUTES}m",
}
RULES = [
    {"record": "instance:soak_0:rate", "expr": "sum by (instance) (rate(soak_0[2m]))"},
    {"record": "pod:soak_1:ratio", "expr": "soak_1 / on (instance, pod) soak_2"},
    {"alert": "Hot", "expr": "soak_3 % 17 == 0", "annotations": {"summary": "{{ $labels.pod }}"}},
]
QUERIES = (
    'count by (__name__) ({__name__=~"soak_1.*"})',
    "quantile by (instance) (0.9, pod:soak_1:ratio)",
    "max_over_time(instance:soak_0:rate[1h:1m])",
    'sum by (namespace) (changes(soak_4{pod=~"p.*"}[1h]))',
    "count by (instance) (last_over_time(soak_5[1d]))",
    "soak_6[5m]",
)


class Surroundings:
    """Service discovery, the targets, a remote write receiver and an Alertmanager. They keep nothing that they get."""

    def __init__(self) -> None:
        self.address = ""
        self.minute = 0
        self.requests: Counter[str] = Counter()

    async def __call__(self, request: Request) -> Response:
        self.requests[request.path] += 1
        if request.path == "/targets":
            groups = [self._target_group(slot) for slot in range(TARGETS)]
            return Response(200, [("content-type", "application/json")], orjson.dumps(groups))
        if request.path == "/metrics":
            return Response(200, [("content-type", "text/plain; version=0.0.4")], self._page())
        await request.body(1 << 30)
        return Response(200)

    def _target_group(self, slot: int) -> JSONObject:
        generation = (self.minute + slot * BLOCK_MINUTES // TARGETS) // BLOCK_MINUTES
        return {"targets": [self.address], "labels": {"instance": f"t{slot}-{generation:03}"}}

    def _page(self) -> bytes:
        lines = []
        for slot in range(PODS):
            generation, age = divmod(self.minute + slot, POD_MINUTES)
            labels = f'{{namespace="n{slot % 7}",pod="p{slot}-{generation:03}"}}'
            lines += [f"soak_{metric}{labels} {age * 31 + slot + metric}\n" for metric in range(POD_SERIES)]
        return "".join(lines).encode()


def _write_config(root: Path, address: str) -> Path:
    rules, file = root / "rules.yml", root / "prometheus.yml"
    rules.write_bytes(orjson.dumps({"groups": [{"name": "soak", "rules": RULES}]}))
    forwarded = {"action": "keep", "source_labels": ["__name__"], "regex": "soak_[0-4]"}
    config = {
        "global": {"scrape_interval": "30s", "evaluation_interval": "1m"},
        "scrape_configs": [{"job_name": "soak", "http_sd_configs": [{"url": f"http://{address}/targets"}]}],
        "rule_files": [str(rules)],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [address]}]}]},
        "remote_write": [{"url": f"http://{address}/write", "write_relabel_configs": [forwarded]}],
    }
    file.write_bytes(orjson.dumps(config))
    return file


async def _finds(client: HttpClient, query: str) -> bool:
    reply = await client.request("GET", f"/api/v1/query?{urlencode({'query': query})}")
    assert reply.status == 200, reply.body
    return b'"value' in reply.body


async def soak(root: Path, _loop: SkippingLoop) -> list[Peaks]:
    share_malloc_arena()  # as the server's command does
    surroundings = Surroundings()
    async with AsyncExitStack() as stack:
        surroundings.address = await stack.enter_async_context(listening(surroundings))
        file = _write_config(root, surroundings.address)
        config = MetricsConfig(file, root / "data", f"127.0.0.1:{free_port()}", FLAGS)
        await stack.enter_async_context(running({"metrics": create(config, {"registry": installed()})}))
        client = HttpClient(f"http://{config.listen}")
        stack.push_async_callback(client.close)
        await CLOCK.sleep(240)  # until the rules have results

        async def run_minute(minute: int) -> None:
            surroundings.minute = minute
            query = QUERIES[minute % len(QUERIES)]
            assert await _finds(client, query), f"{query} finds nothing"

        thirds = await run_thirds(config.data, RETENTION_MINUTES, 60, run_minute)
        assert await _finds(client, f"soak_0 offset {RETENTION_MINUTES - 1}m"), "retained samples are gone"
        assert not await _finds(client, "min_over_time(up[1d]) == 0"), "scrapes have failed"
    assert surroundings.requests.keys() >= {"/write", "/api/v2/alerts"}, surroundings.requests
    return thirds

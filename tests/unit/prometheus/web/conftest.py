"""A whole metrics server in the test's event loop."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import orjson
import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.prometheus.flags import parse
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.server import MetricsServer

CONFIG = """\
global: {external_labels: {site: here}, evaluation_interval: 1y}
rule_files: [rules.yml]
scrape_configs:
  - job_name: none
    static_configs: []
"""
RULES = """\
groups:
  - name: g
    rules:
      - {record: "job:up:sum", expr: sum by (job) (up)}
      - {alert: Down, expr: up == 0, labels: {team: a}}
"""


class Client:
    def __init__(self, server: MetricsServer) -> None:
        self.server = server
        self.now = round(SystemClock().now() * 1000)
        host, port = server.addresses[0]
        self.url = f"http://{host}:{port}"
        self.http = HttpClient(self.url)

    async def get(self, path: str, method: str = "GET", **parameters: Any) -> tuple[int, Any]:
        query = f"?{urlencode(parameters, doseq=True)}" if parameters else ""
        reply = await self.http.request(method, f"{path}{query}")
        is_json = reply.headers.get("content-type").startswith("application/json")
        return reply.status, orjson.loads(reply.body) if is_json else reply.body.decode()

    async def data(self, path: str, **parameters: Any) -> Any:
        status, answer = await self.get(f"/api/v1/{path}", **parameters)
        assert status == 200, answer
        return answer["data"]

    async def found(self, query: str) -> Any:
        """Wait until a query has a result."""
        while not (result := (await self.data("query", query=query))["result"]):
            await SystemClock().sleep(0.05)
        return result

    def add(self, name: str, values: list[float], **labels: str) -> None:
        """Store a sample for every ten seconds up to now."""
        now, series = self.now, labels_of({"__name__": name, **labels})
        samples = [Sample(series, now + step * 10_000, float(value)) for step, value in enumerate(values, -len(values))]
        assert not self.server.storage.append(samples)


@pytest.fixture
def serving(tmp_path: Path) -> Any:
    @asynccontextmanager
    async def serve(*words: str, config: str = CONFIG) -> AsyncIterator[Client]:
        (tmp_path / "prometheus.yml").write_text(config)
        (tmp_path / "rules.yml").write_text(RULES)
        places = [f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"]
        server = MetricsServer(
            parse([*places, "--web.listen-address=127.0.0.1:0", *words]), Registry(BUILTIN_FACTORIES)
        )
        async with StandaloneHost("metrics", SystemClock()) as host:
            await server.start(host)
            client = Client(server)
            client.add("up", [0.5, 1], job="a")
            client.add("up", [0.5, 0], job="b")
            try:
                yield client
            finally:
                await client.http.close()
                await server.stop()

    return serve


@pytest.fixture
async def client(serving: Any) -> AsyncIterator[Client]:
    async with serving("--web.enable-admin-api", "--web.enable-lifecycle") as found:
        yield found

"""Metrics servers as processes, and a target that gives every scraper the same samples."""

import contextlib
import json
import math
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlencode

from google.protobuf.proto import serialize_length_prefixed

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.promlib.textparse.protobuf import MESSAGES
from sextant._systems.prometheus.remote.otlp.translator import Translator
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import until

CLOCK = SystemClock()
OURS = (sys.executable, "-m", "sextant", "run", "prometheus")
TEXT = {"Content-Type": "text/plain; version=0.0.4"}
PROTOBUF = {
    "Content-Type": "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
}
Page = tuple[dict[str, str], Iterable[bytes]]


@dataclass
class Program:
    """A process that serves HTTP."""

    process: subprocess.Popen[bytes]
    address: str

    def fetch(self, path: str, form: dict[str, Any] | None = None, method: str = "GET") -> tuple[int, bytes]:
        text, url = urlencode(form or {}, doseq=True), f"http://{self.address}{path}"
        request = (f"{url}?{text}", None) if method == "GET" else (url, text.encode())
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(*request, timeout=120) as reply:
                return reply.status, reply.read()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read()

    def api(self, path: str, form: dict[str, Any] | None = None, method: str = "GET") -> dict[str, Any]:
        code, body = self.fetch(f"/api/v1/{path}", form, method)
        return {"code": code, **json.loads(body)}

    def query(self, query: str) -> list[dict[str, Any]]:
        return self.api("query", {"query": query})["data"]["result"]

    def is_ready(self) -> bool:
        assert self.process.poll() is None
        try:
            return self.fetch("/-/ready")[0] != 503
        except OSError:
            return False


@contextlib.contextmanager
def running(*command: str) -> Iterator[Program]:
    address = f"127.0.0.1:{free_port()}"
    with subprocess.Popen([*command, f"--web.listen-address={address}", "--log.level=warn"]) as process:
        try:
            program = Program(process, address)
            until(program.is_ready, 120)
            yield program
        finally:
            process.kill()


def server(
    command: Sequence[str], data: Path, config: dict[str, Any], *flags: str
) -> contextlib.AbstractContextManager[Program]:
    file = data.with_suffix(".yml")
    file.write_text(json.dumps(config))
    return running(*command, f"--config.file={file}", f"--storage.tsdb.path={data}", *flags)


def job(name: str, address: str, path: str = "/metrics", **settings: Any) -> dict[str, Any]:
    return {"job_name": name, "metrics_path": path, "static_configs": [{"targets": [address]}], **settings}


@contextlib.contextmanager
def exposing(page: Callable[[str], Page]) -> Iterator[str]:
    """Serve what ``page`` returns for a path, and give the address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            headers, pieces = page(self.path)
            self.send_response_only(200)
            for name, value in headers.items():
                self.send_header(name, value)
            with contextlib.suppress(ConnectionError):  # a scraper may have had enough
                self.end_headers()
                self.wfile.writelines(pieces)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http:
        threading.Thread(target=http.serve_forever).start()
        try:
            yield f"127.0.0.1:{http.server_port}"
        finally:
            http.shutdown()


class Shop:
    """Has one state for each second, with its timestamp. Every path gets each of them in turn, however late it asks."""

    def __init__(self) -> None:
        self.start = int(CLOCK.now())
        self._next: Counter[str] = Counter()

    def __call__(self, path: str) -> Page:
        tick = min(self._next[path], int(CLOCK.now()) - self.start)
        self._next[path] = tick + 1
        body = BytesIO()
        for name, kind, value in (
            ("orders_total", 0, _orders),
            ("queue", 1, _queue),
            ("wait", 4, _classic),
            ("size", 4, _native),
        ):
            metrics = [
                {
                    "label": [{"name": "zone", "value": "aü"[n % 2]}, {"name": "n", "value": str(n)}],
                    "timestamp_ms": (self.start + tick) * 1000,
                }
                | value(tick % (17 + 23 * n), n)
                for n in range(4)
                if n != 3 or tick % 30 < 20
            ]
            serialize_length_prefixed(MESSAGES["MetricFamily"](name=name, help=name, type=kind, metric=metrics), body)
        return PROTOBUF, [body.getvalue()]


def _orders(age: int, n: int) -> dict[str, Any]:
    return {"counter": {"value": (age + 1) ** 1.3 * (n + 1.01)}}


def _queue(age: int, n: int) -> dict[str, Any]:
    return {"gauge": {"value": 10 * math.sin(age / 3 + n) + n / 7}}


def _classic(age: int, n: int) -> dict[str, Any]:
    buckets = [{"upper_bound": 2.0**k, "cumulative_count": age * k * (n + 1)} for k in range(5)]
    return {"histogram": {"sample_count": age * 5 * (n + 1), "sample_sum": age * 31.7, "bucket": buckets}}


def _native(age: int, n: int) -> dict[str, Any]:
    counts = {"sample_count": 9 * age + 3, "sample_sum": age * 7.3, "zero_threshold": 0.001, "zero_count": age}
    positive = {"positive_span": [{"offset": n - 1, "length": 3}], "positive_delta": [age + 1, 3 * age, -2 * age]}
    negative = {"negative_span": [{"offset": 1, "length": 1}], "negative_delta": [age]}
    return {"histogram": {"schema": n % 3, **counts, **positive, **negative}}


def translate(request, settings):
    """Translate an OTLP request as the metrics server does, into ``samples``, ``metadata`` and ``problems``."""
    batch, problems = Translator(settings).columns(request.SerializeToString())
    return SimpleNamespace(samples=batch.decoded(), metadata=dict(batch.metadata), problems=problems)

"""The store of recent traces and logs, through its API and in a browser."""

import sqlite3
from contextlib import asynccontextmanager, closing
from urllib.parse import urlencode

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._tools.testkit.telemetry_data import exporter, payload

MARKUP = "<img src=x onerror=alert(1)>"
CALLS = [  # service, operation, parent, start, end
    ("frontend", "POST /checkout", 0, 0, 100),
    ("checkout", "PlaceOrder", 1, 4, 96),
    ("cart", "GetCart", 2, 6, 21),
    ("redis", "HGET", 3, 9, 14),
    ("payment", "Charge", 2, 24, 78),
    ("email", MARKUP, 2, 80, 93),
]


class Explored:
    def __init__(self, stage):
        self.stage = stage
        self.url = f"http://127.0.0.1:{stage.http.address[1]}"
        self.client = HttpClient(self.url)

    async def ask(self, path, status=200, **parameters):
        reply = await self.client.request("GET", f"/api/v1/{path}?{urlencode(parameters)}")
        assert reply.status == status
        return orjson.loads(reply.body)

    async def orders(self, **parameters):
        return [int(found["trace_id"], 16) for found in (await self.ask("traces", **parameters))["traces"]]

    async def fill(self):
        """Eight orders a minute apart; the n-th takes n tenths of a second, and the payment of the third fails."""
        for order in range(1, 9):
            began = round((SystemClock().now() - 60 * (8 - order)) * 1e9)
            for number, (service, name, parent, start, end) in enumerate(CALLS, 1):
                failed = (order, service) == (3, "payment")
                common = {"trace_id": f"{order:032x}", "span_id": f"{number:016x}", "attributes": {"order.id": order}}
                span = common | {
                    "name": name,
                    "parent_span_id": f"{parent:016x}" if parent else "",
                    "start_time_unix_nano": began + start * order * 10**6,
                    "end_time_unix_nano": began + end * order * 10**6,
                    "status": {"code": 2, "message": "card declined"} if failed else {},
                }
                await self.stage.consume(payload(Signal.TRACES, [span], {"service.name": service}))
                record = common | {
                    "time_unix_nano": span["end_time_unix_nano"],
                    "body": "Überweisung declined" if failed else f"{name} done",
                    "severity_number": 17 if failed else 9,
                }
                await self.stage.consume(payload(Signal.LOGS, [record], {"service.name": service}))


@asynccontextmanager
async def explorer(directory, more=""):
    stage = exporter("explorer", f"{{directory: {directory}, endpoint: '127.0.0.1:0', {more}}}")
    async with StandaloneHost("explorer") as host:
        await stage.start(host)
        explored = Explored(stage)
        try:
            yield explored
        finally:
            await explored.client.close()
            await stage.stop()


async def test_calls_tell_services_of_the_same_name_apart_by_namespace(tmp_path):
    async def ends(**parameters):
        edges = (await site.ask("calls", **parameters))["edges"]
        return [(edge["client_namespace"], edge["server_namespace"]) for edge in edges]

    now = round(SystemClock().now() * 1e9)
    async with explorer(tmp_path) as site:
        for number, namespace in enumerate(["shop", "books", "books", ""], 1):
            span = {"trace_id": "1" * 32, "span_id": f"{number:016x}", "parent_span_id": f"{number - 1:016x}"}
            span |= {"name": "GET", "start_time_unix_nano": now, "end_time_unix_nano": now}
            resource = {"service.name": "cart"} | ({"k8s.namespace.name": namespace} if namespace else {})
            await site.stage.consume(payload(Signal.TRACES, [span], resource))
        assert await ends() == [("books", ""), ("shop", "books")]
        assert await ends(namespace="shop") == [("shop", "books")]
        assert await ends(namespace="other") == []


async def test_searches_after_a_restart(tmp_path):
    async with explorer(tmp_path) as site:
        await site.fill()
    assert (tmp_path / "explorer.db").stat().st_mode & 0o777 == 0o600
    async with explorer(tmp_path) as site:
        assert await site.orders(limit=2) == [8, 7]
        assert await site.orders(errors="true") == [3]
        assert await site.orders(q="order.id=5 getcart") == [5]
        assert await site.orders(service="redis", operation="HGET", min_duration="35ms") == [8, 7]
        assert await site.orders(lookback="119s") == [8, 7]
        assert await site.orders(q="it's 100%") == []
        assert [log["service"] for log in (await site.ask("logs", q="überweisung"))["logs"]] == ["payment"]
        edge = {"client": "checkout", "server": "payment", "calls": 8, "errors": 1, "mean_duration": 243e6}
        assert edge in (await site.ask("map"))["edges"]
        assert "min_duration: 'soon'" in (await site.ask("traces", 400, min_duration="soon"))["error"]
        assert "limit" in (await site.ask("logs", 400, limit=10**9))["error"]
        rebound = HttpClient(site.url, host="rebound.invalid")
        assert (await rebound.request("GET", "/api/v1/logs")).status == 403
        await rebound.close()
    async with explorer(tmp_path, "retention: 1us") as site:
        assert await site.orders() == []


async def test_a_flood_of_logs_evicts_the_oldest_logs(tmp_path):
    async with explorer(tmp_path, "max_size_mib: 1") as site:
        await site.fill()
        for batch in range(40):
            await site.stage.consume(payload(Signal.LOGS, [{"body": f"batch-{batch}-" + "x" * 900}] * 100))
        assert len((await site.ask("logs", q="batch-39-"))["logs"]) == 100
        assert (await site.ask("logs", q="batch-0-"))["logs"] == []
        assert len(await site.orders()) == 8
    assert sum(file.stat().st_size for file in tmp_path.iterdir()) <= 1 << 20


async def test_a_damaged_store_is_set_aside_and_a_newer_one_refused(tmp_path, caplog):
    (tmp_path / "explorer.db").write_bytes(b"garbage" * 1000)
    async with explorer(tmp_path) as site:
        assert await site.orders() == []
    assert "moved to explorer.damaged" in caplog.text
    with closing(sqlite3.connect(tmp_path / "explorer.db")) as database:
        database.execute("PRAGMA user_version = 2")
    async with StandaloneHost("explorer") as host:
        with pytest.raises(SextantError, match="has format version 2"):
            await exporter("explorer", f"directory: {tmp_path}").start(host)


@pytest.mark.ci
@pytest.mark.timeout(400)
async def test_from_the_map_to_the_cause_of_an_error(tmp_path, page):
    async def shown(selector, picture):
        await page.wait_for_selector(selector)
        await page.screenshot(path=tmp_path / f"{picture}.png")
        return await page.locator(selector).all_text_contents()

    page.set_default_timeout(120_000)
    async with explorer(tmp_path) as site:
        await site.fill()
        await page.goto(f"{site.url}/map")
        assert sorted(await shown(".node .title", "map")) == sorted(call[0] for call in CALLS)
        await page.click(".node:has-text('payment')")
        assert await shown("td a", "traces") == ["POST /checkout"] * 8
        await page.select_option("[name=errors]", "true")
        await page.wait_for_selector("h1:text-is('1 trace')")
        await page.click("td a")
        assert "card declined" in (await shown(".failure h2", "waterfall"))[0]
        await page.click(".span.failed summary")
        assert "card declined" in await shown(".span dd", "span")
        assert await page.locator(".failed .track i").evaluate("bar => [bar.style.left, bar.style.width]") == [
            "24%",
            "54%",
        ]
        assert MARKUP in await page.locator(".span").last.text_content()
        await page.emulate_media(color_scheme="dark")
        await page.click("nav >> text=Logs")
        await page.fill("[name=query]", "order.id=3")
        await page.click("form button")
        await page.wait_for_selector("h1:has-text('6 records')")
        assert f"{MARKUP} done" in await shown(".log code", "logs")

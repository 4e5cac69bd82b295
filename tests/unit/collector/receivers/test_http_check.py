"""The receiver http_check, against servers of the test's own."""

import asyncio
import json

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._tools.testkit.http_stub import StubServer, answering
from sextant._tools.testkit.telemetry import Sink
from tests.support.certificates import Authority
from tests.support.telemetry import points, receiving


async def checked(*targets: dict, enabled: tuple[str, ...] = ()) -> list:
    metrics = {f"httpcheck.{name}": {"enabled": True} for name in enabled}
    sink, config = Sink(), json.dumps({"initial_delay": "1h", "targets": targets, "metrics": metrics})
    async with receiving("http_check", config, {Signal.METRICS: sink}) as receiver:
        await receiver.controller.scrape()
    return [(name.removeprefix("httpcheck."), attributes, value) for name, attributes, value in points(sink)]


def statuses(found: list) -> dict[str, int]:
    return {about["http.url"]: about["http.status_code"] for name, about, value in found if name == "status" and value}


async def test_statuses_and_a_silent_server_that_does_not_hide_them():
    writers = []
    async with (
        answering({"/": "up", "/big": bytes(2 << 20)}) as server,
        await asyncio.start_server(lambda _, writer: writers.append(writer), "127.0.0.1", 0) as silent,
    ):
        slow = f"http://127.0.0.1:{silent.sockets[0].getsockname()[1]}/"
        urls = [server.url, f"{server.url}/big", f"{server.url}/none?a=1"]
        found = await checked({"endpoints": urls}, {"endpoint": slow, "timeout": "100ms"})
        for writer in writers:
            writer.close()
    assert statuses(found) == dict(zip(urls, (200, 200, 404), strict=True))
    assert [name for name, _, _ in found].count("status") == 20
    assert [about for name, about, _ in found if name == "error"] == [
        {"http.url": slow, "error.message": "no answer within 0.1 s"}
    ]


async def test_a_redirect_to_another_server_gets_no_credentials():
    async with answering({"/end": "up"}) as other, answering({}) as first:
        first.texts["/"] = Response(307, [("location", "/next")])
        first.texts["/next"] = Response(302, [("location", f"{other.url}/end")])
        first.texts["/loop"] = Response(302, [("location", "/loop")])
        url = first.url.replace("//", "//user:secret@")
        request = {"method": "POST", "body": "{}", "auto_content_type": True, "headers": {"X-Key": "k"}}
        found = await checked({"endpoint": url, **request}, {"endpoint": f"{first.url}/loop"})
    assert statuses(found) == {first.url: 200}
    assert "stopped after 10 redirects" in str(found)
    (second,) = (one for one in first.requests if one.path == "/next")
    assert (second.method, second.body, second.headers.get("content-type")) == ("POST", b"{}", "application/json")
    assert {"authorization", "x-key"} <= {name for name, _ in second.headers}
    assert other.requests[0].method == "GET"
    assert not {"authorization", "x-key"} & {name for name, _ in other.requests[0].headers}


async def test_validations_size_and_certificate(tmp_path):
    authority, stub = Authority(tmp_path), StubServer({"/": '{"items": [{"ok": true}]}'})
    server = HttpServer(stub.handle, [TCPListener("127.0.0.1", 0, authority.server_tls())])
    validations = [{"contains": "ok", "min_size": 99}, {"json_path": "items.0.ok", "equals": "true"}, {"regex": "^x"}]
    async with running({"server": server}):
        url = f"https://127.0.0.1:{server.addresses[0][1]}/"
        target = {"endpoint": url, "tls": {"ca_file": authority.ca_file}, "validations": validations}
        found = await checked(
            target, enabled=("validation.passed", "validation.failed", "response.size", "tls.cert_remaining")
        )
    outcomes = {about["validation.type"]: name[11:] for name, about, _ in found if "validation.type" in about}
    assert outcomes == {"contains": "passed", "size": "failed", "json_path": "passed", "regex": "failed"}
    assert ("response.size", {"http.url": url}, 25) in found
    ((about, seconds),) = (one[1:] for one in found if one[0] == "tls.cert_remaining")
    assert (about["http.tls.cn"], about["http.tls.san"]) == ("server", ["127.0.0.1", "localhost"])
    assert 80_000 < seconds <= 86_400


async def test_a_metric_that_is_not_measured_is_refused():
    with pytest.raises(InvalidError, match="is not supported"):
        await checked({"endpoint": "http://127.0.0.1:0"}, enabled=("dns.lookup.duration",))

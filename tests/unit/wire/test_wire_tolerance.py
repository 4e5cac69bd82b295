"""What Go's servers accept, in ``wire`` and in the servers that use it."""

import random

import msgpack
import orjson
import pytest

from sextant._shared.wire.http.messages import Headers, Peer, Request, Response
from sextant._shared.wire.tolerance import (
    clean_path_redirect,
    decode_base64,
    multipart_fields,
    redirecting_unclean_paths,
)
from sextant._systems.collector.pdata.otlp_json import from_json
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.receivers.fluent_forward.protocol import read_event
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.router import WebRouter

MULTIPART = 'Multipart/Form-Data; boundary="b+"'


def request(target, body=b""):
    async def pieces():
        yield body

    path, _, query = target.partition("?")
    return Request("POST", path, query, Headers({"content-type": MULTIPART}), Peer("in-process"), pieces())


def form(fields, end="\r\n"):
    parts = [f"--b+{end}Content-Disposition: form-data; name={name}{end}{end}{value}{end}" for name, value in fields]
    return f"{''.join(parts)}--b+--{end}".encode()


@pytest.mark.parametrize(
    ("target", "location"),
    [
        ("//api/v1/query?query=a//b", "/api/v1/query?query=a//b"),
        ("/a/./b/../c//", "/a/c/"),
        ("/../..", "/"),
        ("///other.test/a%2Fb", "/other.test/a%2Fb"),
        ("//\\other.test", "/%5Cother.test"),
        ("/.well-known/a..b/", None),
        ("/a/%2e%2e/b", None),
        ("*", None),
    ],
)
def test_unclean_paths(target, location):
    assert clean_path_redirect(request(target)) == (location and Response(307, [("location", location)]))


@pytest.mark.parametrize(("status", "answered"), [(200, 200), (401, 401), (404, 307)])
async def test_a_handler_never_gets_a_rewritten_path(status, answered):
    seen = []

    async def handler(asked):
        seen.append(asked.path)
        return Response(status)

    assert (await redirecting_unclean_paths(handler)(request("/public/../secret"))).status == answered
    assert seen == ["/public/../secret"]


def test_base64_may_have_line_ends_but_nothing_else():
    assert decode_base64("Zm\r\n8=\n") == b"fo"
    with pytest.raises(ValueError, match="base64"):
        decode_base64("Zm 8=")


@pytest.mark.parametrize("end", ["\r\n", "\n"])
def test_multipart_values_stay_as_they_are(end):
    rng = random.Random(1)
    for _ in range(50):
        fields = [("a", "".join(rng.choices(["é", "\r\n", "\n", "--b+x", "%20", "-"], k=size))) for size in (0, 2, 6)]
        body = form([*fields, ('f; filename="f"', "no value")], end)
        assert multipart_fields(MULTIPART, body) == fields
        with pytest.raises(ValueError, match="multipart"):
            multipart_fields(MULTIPART, body[: rng.randrange(len(body) - 3)])


def test_multipart_forms_are_bounded():
    with pytest.raises(ValueError, match="more than 1000 parts"):
        multipart_fields(MULTIPART, form([("a", "")] * 1001))


@pytest.mark.parametrize("path", ["/p/metrics/", "/p/Metrics", "/p/%6detrics"])
async def test_the_metrics_server_finds_other_spellings_of_a_route(path):
    router = WebRouter(lambda: True, None, "/p", handlers={"/metrics": (("POST",), None)})
    assert await router(request(f"{path}?a=B")) == Response(307, [("location", "/p/metrics?a=B")])


async def test_the_metrics_server_takes_both():
    assert (await Form.of(request("/?query=0", form([("query", "1")])))).texts("query") == ["0", "1"]
    assert (await WebRouter(lambda: True, None)(request("//api/v1/query"))).status == 307


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ({"arrayValue": {"values": [None]}}, {"arrayValue": {"values": [{}]}}),
        ({"stringValue": "a", "int_value": "1"}, {"intValue": "1"}),
        ({"bytesValue": "Zm\r\n8=\n"}, {"bytesValue": "Zm8="}),
    ],
)
def test_otlp_json(given, meant):
    def parsed(body):
        return from_json(
            Signal.LOGS, orjson.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": body}]}]}]})
        )

    assert parsed(given) == parsed(meant)


def test_keys_of_fluent_records_become_text():
    [entry] = read_event(msgpack.packb(["tag", 1, {"n": {1: 2, None: 3, 1.5: 4, (1, "a"): 5}}])).entries
    assert entry.attributes["n"] == {"1": 2, "null": 3, "1.5": 4, '[1,"a"]': 5}

"""Work on one large object, or on the audit event of a large list, lets other requests run.

No test reads a clock. Every slice is used up at once, and the work between two slices is counted in function calls.
"""

import asyncio
import random
import sys
import threading
from contextlib import contextmanager
from types import SimpleNamespace

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.foundation.formats import jsonio
from sextant._shared.kube.apimachinery import steps
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, encode_envelope
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer
from sextant._systems.kubernetes.apiserver.audit.events import Auditor
from sextant._systems.kubernetes.apiserver.crd.serving import CompiledVersion
from sextant._systems.kubernetes.apiserver.handlers import lists

pytestmark = pytest.mark.slow

PATH = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"


@pytest.fixture
def slices(monkeypatch):
    """The number of calls in each slice, while ``counting``."""

    async def wait(_time_slice):
        calls.append(0)
        await SystemClock().sleep(0)

    calls = [0]
    monkeypatch.setitem(timeslices.TimeSlice.__init__.__kwdefaults__, "seconds", 0)
    monkeypatch.setitem(timeslices.run_in_slices.__kwdefaults__, "seconds", 0)
    monkeypatch.setattr(timeslices.TimeSlice, "wait", wait)
    return calls


@contextmanager
def counting(calls):
    def count(_frame, event, _argument):
        calls[-1] += event == "call"

    calls[:] = [0]
    threading.setprofile(count)
    sys.setprofile(count)
    try:
        yield
    finally:
        sys.setprofile(None)
        threading.setprofile(None)


def audit(api, *, omit_managed_fields=False):
    """Log everything, into the list that is returned."""
    lines = []
    rule = SimpleNamespace(level="RequestResponse", omit_stages=(), omit_managed_fields=omit_managed_fields)
    api.server.handler.auditor = Auditor(SimpleNamespace(rule_for=lambda *_: rule), SimpleNamespace(write=lines.append))
    return lines


def config_map(name, keys, value="a" * 12, prefix="key"):
    data = {f"{prefix}{number}": value for number in range(keys)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


REQUESTS = {
    "create": (201, lambda api, _, new: api.post(PATH, new | {"metadata": {"generateName": "a"}})),
    "apply": (200, lambda api, url, new: api.apply(url, new, "other", force=True)),
    "conflict": (409, lambda api, url, new: api.apply(url, new, "other")),
    "update": (200, lambda api, url, new: api.put(url, new, accept=MEDIA_TYPE)),
    "protobuf": (200, lambda api, url, new: api.put(url, encode_envelope(new), content_type=MEDIA_TYPE)),
    "merge": (200, lambda api, url, new: api.patch(url, new)),
    "strategic": (200, lambda api, url, new: api.patch(url, new, "strategic-merge-patch+json")),
    "small patch": (200, lambda api, url, _: api.patch(url, {"data": {"a": "b"}})),
    "invalid": (422, lambda api, _, new: api.post(PATH, config_map("b", len(new["data"]), prefix="no key"))),
    "get yaml": (200, lambda api, url, _: api.get(url, accept="application/yaml")),
    "get protobuf": (200, lambda api, url, _: api.get(url, accept=MEDIA_TYPE)),
    "list yaml": (200, lambda api, *_: api.get(PATH, accept="application/yaml")),
    "list protobuf": (200, lambda api, *_: api.get(PATH, accept=MEDIA_TYPE)),
}


@pytest.mark.long(but_every=7)
@pytest.mark.parametrize("case", REQUESTS)
async def test_no_slice_makes_a_call_for_each_key(api, slices, case):
    code, send = REQUESTS[case]
    audit(api)
    for name, keys in (("warm-up", 1), ("large", 5000)):
        assert (await api.post(PATH, config_map(name, keys))).status == 201
        request = send(api, f"{PATH}/{name}", config_map(name, keys, "b" * 12))
        with counting(slices):
            reply = await request
        assert reply.status == code
    assert max(slices) < keys


async def test_concurrent_writes_to_a_large_object_lose_nothing(api, slices):
    made = (await api.post(PATH, config_map("a", 500, "a" * 200))).json
    await asyncio.gather(*(api.patch(f"{PATH}/a", {"data": {key: ""}}) for key in "xyz"))
    assert (await api.get(f"{PATH}/a")).json["data"] == made["data"] | dict.fromkeys("xyz", "")


async def test_a_client_that_leaves_while_its_write_is_audited_is_still_logged(api, monkeypatch):
    async def wait(_time_slice):
        waits.append(None)
        if len(waits) == last_wait:
            asyncio.current_task().cancel()
        await SystemClock().sleep(0)

    lines, waits, last_wait = audit(api), [], None
    monkeypatch.setitem(timeslices.run_in_slices.__kwdefaults__, "seconds", 3600)
    monkeypatch.setattr(timeslices.TimeSlice, "wait", wait)
    await api.post(PATH, config_map("a", 1, "a" * 100_000))
    last_wait = 2 * len(waits) - 1  # the pause before the second request's last stage
    sent = config_map("b", 1, "a" * 100_000)
    await asyncio.gather(api.post(PATH, sent), return_exceptions=True)
    event = orjson.loads(lines[-1])
    assert (event["responseStatus"]["code"], event["requestObject"]) == (499, sent)
    assert (await api.get(f"{PATH}/b")).status == 200


@pytest.mark.parametrize("omits", [False, True])
async def test_a_large_list_is_logged_like_a_small_one_but_item_by_item(api, slices, monkeypatch, omits):
    async def logged(accept, streamed_bytes):
        monkeypatch.setattr(lists, "STREAMED_BYTES", streamed_bytes)
        with counting(slices):
            await api.get(PATH, accept=accept)
        event = orjson.loads(lines[-1])
        for row in event["responseObject"].get("rows", ()):
            row["cells"].pop()  # the age
        return event | dict.fromkeys(("auditID", "requestReceivedTimestamp", "stageTimestamp"))

    api.transport = InProcessTransport(api.server.handler, Peer("127.0.0.1:1"))
    for number in range(20):
        await api.config_map(f"c{number}")
    lines = audit(api, omit_managed_fields=omits)
    for accept in ("application/json", "application/yaml", MEDIA_TYPE, TABLE):
        assert await logged(accept, 1 << 30) == await logged(accept, 1)
        assert len(slices) >= 2 * 20  # for the log, and for the client
        assert max(slices) < 2000


def test_keys_that_are_sorted_in_runs_are_in_order():
    chance, pauses = random.Random(1), []
    fields = {str(chance.random()): None for _ in range(9000)}
    token = steps.AFTER_STEPS.set(lambda: pauses.append(None))
    try:
        assert steps.sorted_keys(fields) == sorted(fields)
    finally:
        steps.AFTER_STEPS.reset(token)
    assert len(pauses) >= len(fields) // steps.STEPS


@pytest.mark.parametrize("colon", [":", "\\u003a", "\\u003A", "\\\\u003a"])
def test_colons_in_strings_neither_hide_nor_invent_a_duplicate(colon):
    assert jsonio.loads_strict(f'{{"a": 1, "a": "{colon}"}}'.encode())[1] == ["a"]
    assert jsonio.loads_strict(f'{{"a": 1, "b": "{colon}"}}'.encode())[1] == []


async def test_openapi_gets_a_large_schema_in_slices_and_unparsed(slices):
    spec = {"type": "object", "properties": {f"é{number}": {"description": "a" * 999} for number in range(1000)}}
    schema = {"type": "object", "required": ["spec"], "properties": {"spec": spec}}
    version = CompiledVersion({"schema": {"openAPIV3Schema": schema}})
    outline = await timeslices.run_in_slices(version.outline, is_repeatable=False)
    assert isinstance(outline["properties"]["spec"], orjson.Fragment)
    assert orjson.dumps(outline) == orjson.dumps(schema)
    assert len(slices) > 15

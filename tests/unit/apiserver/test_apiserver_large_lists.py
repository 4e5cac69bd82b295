"""Large lists: streamed from one revision, in time slices, with encodings kept within a budget."""

import asyncio
import gzip
from functools import partial
from types import SimpleNamespace

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, decode_envelope, encode_envelope
from sextant._shared.kube.kinds import printers
from sextant._shared.kube.kinds.printers.pod_fields import parse_printed_fields
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer, TransportError
from sextant._systems.kubernetes.apiserver.audit.events import Auditor
from sextant._systems.kubernetes.apiserver.cache import cacher, reader, watchers
from sextant._systems.kubernetes.apiserver.cache.encodings import IDLE_SECONDS, EncodingBudget, EncodingCache
from sextant._systems.kubernetes.apiserver.flowcontrol.filter import FlowControl
from sextant._systems.kubernetes.apiserver.flowcontrol.max_inflight import MaxInFlight
from sextant._systems.kubernetes.apiserver.handlers import items, lists
from sextant._systems.kubernetes.apiserver.persistence import bulk, versionview
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject, encode
from tests.support.waits import until

PATH = "/api/v1/namespaces/default/configmaps"
NAMES = [f"c{number}" for number in range(8)]
TABLE, PARTIAL = (f";as={kind};g=meta.k8s.io;v=v1" for kind in ("Table", "PartialObjectMetadataList"))


@pytest.fixture
def waits(monkeypatch):
    """Every slice is used up at once. Returns a list with an entry for each wait."""

    async def wait(time_slice):
        counted.append(time_slice)
        await SystemClock().sleep(0)

    counted = []
    monkeypatch.setitem(timeslices.TimeSlice.__init__.__kwdefaults__, "seconds", 0)
    monkeypatch.setattr(timeslices.TimeSlice, "wait", wait)
    return counted


@pytest.fixture
async def large(api, monkeypatch):
    """A remote client of a server for which eight objects are many."""
    for module, name, value in (
        (lists, "STREAMED_BYTES", 500),
        (lists, "PIECE_BYTES", 200),
        (watchers, "REPLAY_BYTES", 500),
        (bulk, "_PAGE_BYTES", 1000),
        (reader, "FIRST_PAGE_SIZE", 3),
        (cacher, "FIRST_PAGE_SIZE", 3),
    ):
        monkeypatch.setattr(module, name, value)
    api.transport = InProcessTransport(api.server.handler, Peer("127.0.0.1:1"))
    api.store = api.server.registry.store_of("", "configmaps")
    api.made = [await api.config_map(name, annotations={"a": "\nitems: []\n\n"}) for name in NAMES]
    api.store.kind.cache.first_revision = int(meta.resource_version(api.made[-2]))
    return api


@pytest.fixture
def encoded(monkeypatch):
    """The names of the objects that were encoded as protobuf."""

    def encode_json(message, text):
        names.append(meta.name(orjson.loads(text)))
        return original(message, text)

    names, original = [], items.encode_json
    monkeypatch.setattr(items, "encode_json", encode_json)
    return names


async def rest(stream):
    pieces = []
    while piece := await stream.read():
        pieces.append(piece)
    return b"".join(pieces)


async def test_the_pieces_of_every_format_make_the_whole_document(large, waits):
    assert (await large.get(PATH)).json["items"] == large.made
    rows = (await large.get(PATH, accept=f"application/json{TABLE}")).json["rows"]
    assert [row["object"] for row in rows] == [meta.partial_object_metadata(obj) for obj in large.made]
    for transform in ("", PARTIAL):
        document = (await large.get(PATH, accept=f"application/json{transform}")).json
        for query, media_type, wanted in (
            ("", "application/json", orjson.dumps(document) + b"\n"),
            ("?pretty=1", "application/json", orjson.dumps(document, option=orjson.OPT_INDENT_2) + b"\n"),
            ("", "application/yaml", yamlio.dump(document).encode()),
            ("", MEDIA_TYPE, encode_envelope(document)),
        ):
            waits.clear()
            packed = await large.get(PATH + query, accept=media_type + transform, accept_encoding="gzip")
            assert (packed.headers.get("content-encoding"), gzip.decompress(packed.body)) == ("gzip", wanted)
            assert len(waits) >= len(NAMES)
    table = yamlio.load((await large.get(PATH, accept=f"application/yaml{TABLE}")).body)
    assert [row["cells"][0] for row in table["rows"]] == NAMES


async def test_a_slow_reader_is_served_as_it_reads_and_from_one_revision(large, encoded):
    large.store.kind.cache.encodings._budget.limit = 0
    before = (await large.get(PATH)).json
    encoded.clear()
    stream = await large.transport.stream("GET", PATH, headers=[("accept", MEDIA_TYPE)])
    first = await stream.read()
    assert (await large.delete(PATH)).json["items"] == large.made
    assert (await large.get(PATH)).json["items"] == []
    assert encoded == [*NAMES, "c0"]  # all were measured, one was sent
    assert first + await rest(stream) == encode_envelope(before)
    exact = f"{PATH}?resourceVersionMatch=Exact&resourceVersion={meta.resource_version(before)}"
    assert (await large.get(exact)).json == before
    page = (await large.get(f"{exact}&limit=6")).json
    assert (page["items"], page["metadata"]["remainingItemCount"]) == (large.made[:6], 2)
    assert (await large.get(f"{exact}&fieldSelector=metadata.name!=c0")).json["items"] == large.made[1:]


async def test_a_list_holds_its_seat_until_it_is_read_left_or_timed_out(large, caplog):
    def seats():
        return flow_control._seats.levels["level"].taken

    flow_control = FlowControl(large.server, 10)
    flow_control._seats.configure({"level": {"limited": {"nominalConcurrencyShares": 1}}})
    flow_control._level_uids = {"level": "1"}
    resources = {name: ["*"] for name in ("verbs", "apiGroups", "resources", "namespaces")}
    rule = {"subjects": [{"kind": "User", "user": {"name": "*"}}], "resourceRules": [resources]}
    flow_control._in_force = [{"spec": {"priorityLevelConfiguration": {"name": "level"}, "rules": [rule]}}]
    limit, chain = MaxInFlight(5, 5), large.server.chain
    chain.wrap([lambda handler: partial(flow_control._handle, handler), limit])
    chain._clock = clock = VirtualClock()
    read, left, slow = streams = [await large.transport.stream("GET", f"{PATH}?timeout=20s") for _ in range(3)]
    await large.transport.request("HEAD", PATH)
    for stream in streams:
        assert await stream.read()
    assert (seats(), limit._free["readOnly"]) == (3, 2)
    await rest(read)
    await left.close()
    await clock.advance(19)
    assert await slow.read()
    assert seats() == 1
    await clock.advance(1)
    assert (seats(), limit._free["readOnly"]) == (0, 5)
    with pytest.raises(TransportError, match="cut short"):
        await rest(slow)
    assert [record.exc_info for record in caplog.records if record.levelname == "ERROR"] == [None]
    assert chain.stats.requests["list", "configmaps", 504] == 1
    assert 'apiserver_current_inflight_requests{request_kind="readOnly"} 0' in chain.stats.lines()


async def test_lists_gets_and_watches_share_one_encoding_of_a_revision(large, encoded):
    token = decode_envelope((await large.get(f"{PATH}?limit=4", accept=MEDIA_TYPE)).body)["metadata"]["continue"]
    await large.get(f"{PATH}?continue={token}", accept=MEDIA_TYPE)
    watch, seen = await large.watch(PATH, accept=MEDIA_TYPE), b""
    changed = (await large.patch(f"{PATH}/c0", {"data": {"a": "changed"}})).json
    while b"changed" not in seen:
        seen += await watch.stream.read()
    assert decode_envelope((await large.get(f"{PATH}/c0", accept=MEDIA_TYPE)).body) == changed
    await large.get(PATH, accept=MEDIA_TYPE)
    assert encoded[: len(NAMES)] == NAMES
    assert set(encoded[len(NAMES) :]) == {"c0"}
    await watch.stream.close()
    await large.delete(PATH)
    await large.get(PATH)
    assert large.store.kind.cache.encodings._budget.used == 0


async def test_a_failure_never_looks_like_a_whole_list_and_ends_only_its_own_watch(large):
    since = f"{PATH}?resourceVersion={meta.resource_version(large.made[-1])}"
    failing, other = await large.watch(since, accept=MEDIA_TYPE), await large.watch(since)
    broken = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "z"}, "data": 1}
    await large.store.kind.objects.create(large.store.kind.objects.key("default", "z"), encode(broken))
    assert b"cannot be encoded" in await rest(failing.stream)
    assert await other.take(1) == [("ADDED", "z")]
    await other.stream.close()
    assert (await large.get(PATH, accept=MEDIA_TYPE)).status == 500
    stream = await large.transport.stream("GET", PATH, headers=[("accept", f"application/json{TABLE}")])
    assert b'"c0"' in await stream.read()
    with pytest.raises(TransportError, match="cut short"):
        await rest(stream)


async def test_selectors_yield_and_initial_events_miss_no_change(large, waits):
    await large.get(PATH)
    waits.clear()
    assert (await large.get(f"{PATH}?labelSelector=absent")).json["items"] == []
    assert len(waits) >= len(NAMES) - 1
    waits.clear()
    watch = await large.watch(f"{PATH}?sendInitialEvents=1&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1")
    await large.delete(f"{PATH}/c7")
    assert await watch.take(10) == [*(("ADDED", name) for name in NAMES), ("BOOKMARK", ""), ("DELETED", "c7")]
    assert len(waits) >= len(NAMES)
    await watch.stream.close()


async def test_a_large_list_is_audited_like_a_small_one(large):
    lines, rule = [], SimpleNamespace(omit_stages=(), omit_managed_fields=False)
    policy, log = SimpleNamespace(rule_for=lambda *_: rule), SimpleNamespace(write=lines.append)
    large.server.handler.auditor = Auditor(policy, log)
    for level in ("Metadata", "RequestResponse"):
        rule.level = level
        await large.get(PATH, accept=MEDIA_TYPE)
    events = [orjson.loads(line) for line in lines]
    assert [event["stage"] for event in events] == ["RequestReceived", "ResponseComplete"] * 2
    assert [meta.name(item) for item in events[-1]["responseObject"]["items"]] == NAMES


async def test_only_a_large_write_yields(api, waits):
    await api.config_map("first")
    for name, size, yields in (("small", 1, False), ("large", 200_000, True)):
        waits.clear()
        assert (await api.post(PATH, {"metadata": {"name": name}, "data": {"a": "x" * size}})).status == 201
        assert bool(waits) == yields


async def test_large_yaml_is_parsed_in_slices_and_audited(api, waits, monkeypatch):
    lines, rule = [], SimpleNamespace(level="Request", omit_stages=(), omit_managed_fields=False)
    api.server.handler.auditor = Auditor(SimpleNamespace(rule_for=lambda *_: rule), SimpleNamespace(write=lines.append))
    monkeypatch.setitem(timeslices.run_in_slices.__kwdefaults__, "seconds", 0)
    data = dict.fromkeys(NAMES, "x" * 2000)
    sent = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data}
    for method, path, syntax in (("POST", PATH, "yaml"), ("PATCH", f"{PATH}/a?fieldManager=m", "apply-patch+yaml")):
        waits.clear()
        headers = [("content-type", f"application/{syntax}")]
        reply = await api.transport.request(method, path, headers=headers, body=yamlio.dump(sent).encode())
        assert orjson.loads(reply.body)["data"] == data
        assert len(waits) >= 2 * len(data)
        assert orjson.loads(lines[-1])["requestObject"] == sent


def stored_objects():
    documents = ({"apiVersion": "a/v1", "kind": "A", "metadata": {"name": name}} for name in NAMES)
    return [StoredObject(meta.name(document).encode(), 1, encode(document)) for document in documents]


async def test_conversion_goes_in_batches(monkeypatch):
    class Converter:
        is_trivial = False

        async def from_storage(self, objects):
            sizes.append(len(objects))
            return [obj | {"apiVersion": "a/v2", "was": meta.name(obj)} for obj in objects]

    sizes, items = [], stored_objects()
    monkeypatch.setattr(versionview, "_BATCH_BYTES", 3 * len(items[0].value))
    await versionview.VersionView("a/v2", converter=Converter()).prepare(items)
    assert (sizes, [orjson.loads(item.json("a/v2"))["was"] for item in items]) == ([3, 3, 2], NAMES)


def test_a_full_budget_keeps_what_is_used_and_gives_up_what_is_not():
    class Clock:
        time = 0.0

        def monotonic(self):
            return self.time

    def misses(name):
        missed = []
        encode_once = cache.cached(name, lambda stored: missed.append(stored) or bytes(900))
        assert [encode_once(item) for item in items] == [bytes(900)] * len(items)
        assert budget.used <= budget.limit
        return len(missed)

    clock, items = Clock(), stored_objects()
    budget = EncodingBudget(clock)
    budget.limit = 6000
    cache = EncodingCache(budget, {item.key: item for item in items}.get)
    assert [misses("a"), misses("a"), misses("b"), misses("b")] == [8, 2, 8, 8]
    for _ in range(2):
        clock.time += IDLE_SECONDS
        assert misses("b") == 8
    assert misses("b") == 2
    cache.close()
    assert (misses("b"), budget.used) == (8, 0)


def test_a_pods_row_needs_only_the_printed_fields():
    time = "2026-01-01T00:00:00Z"
    pod = {
        "metadata": {"name": "p", "creationTimestamp": time, "deletionTimestamp": time, "labels": {"a": "b"}},
        "spec": {
            "containers": [{"name": "c", "image": "i"}],
            "initContainers": [{"name": "s", "restartPolicy": "Always"}],
            "nodeName": "n",
            "readinessGates": [{"conditionType": "G"}],
        },
        "status": {"initContainerStatuses": [{"name": "s", "started": True, "ready": True}], "podIP": "10.0.0.1"},
    }
    kind, now = GroupVersionKind("", "v1", "Pod"), meta.parse_rfc3339(time) + 5
    wanted = ["p", "1/2", "Terminating", "0", "5s", "10.0.0.1", "n", "<none>", "0/1"]
    fields, metadata_text = parse_printed_fields(orjson.dumps(pod))
    assert orjson.loads(bytes(metadata_text)) == pod["metadata"]
    assert printers.row(kind, fields, now) == printers.row(kind, pod, now) == wanted


async def test_a_compaction_within_a_page_makes_the_client_skip_nothing(large, monkeypatch):
    async def compacted_after_one_read(*arguments, **options):
        reads.append(options)
        if len(reads) == 2:
            raise status.gone_expired("compacted")
        return await page(*arguments, **options)

    token = (await large.get(f"{PATH}?limit=1")).json["metadata"]["continue"]
    reads, page = [], large.store.kind.objects.page
    monkeypatch.setattr(large.store.kind.objects, "page", compacted_after_one_read)
    expired = await large.get(f"{PATH}?limit=7&continue={token}")
    assert expired.status == 410
    resumed = await large.get(f"{PATH}?continue={expired.json['metadata']['continue']}")
    assert resumed.json["items"] == large.made[1:]


async def test_the_cache_converts_changes_without_waiting_for_bulk_work(api, monkeypatch):
    await api.get(PATH)
    cache = api.server.registry.store_of("", "configmaps").kind.cache
    monkeypatch.setattr(cache, "_prepare", lambda _: timeslices.TimeSlice().wait())
    async with timeslices._QUEUES.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
        document = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
        objects = api.server.registry.store_of("", "configmaps").kind.objects
        await objects.create(objects.key("default", "a"), encode(document))
        await until(lambda: cache.get(objects.key("default", "a")))

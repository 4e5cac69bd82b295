"""Remote read from end to end: one storage asks another, in both forms of answers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.foundation.lifecycle import running
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, Matcher, MatchOp, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._shared.wire.http.messages import Headers, Peer, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.proto.codec import length_delimited
from sextant._systems.prometheus.config.document import parse
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import ABSENT, STALE, SeriesGroup, is_absent
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.remote.chunked import FrameError, frame, frames
from sextant._systems.prometheus.remote.compression import pack, unpack
from sextant._systems.prometheus.remote.histograms import from_message, to_message
from sextant._systems.prometheus.remote.read_client import MergedStorage
from sextant._systems.prometheus.remote.read_handler import ReadHandler
from sextant._systems.prometheus.remote.read_response import encode_result, read_result, read_stream, stream
from sextant._systems.prometheus.remote.rows import Row, grouped, row_of
from sextant._systems.prometheus.web.form import FIRST, LAST

NOW = 1_700_000_000_000
EVERYTHING = [Matcher("__name__", MatchOp.REGEX, ".+")]


def samples(name: str, count: int, start: int = NOW, **labels: str) -> list[Sample]:
    series = labels_of({"__name__": name, **labels})
    return [Sample(series, start + 15_000 * at, float(at)) for at in range(count)]


def content(groups) -> dict[Labels, list[tuple[int, object]]]:
    """Return all samples; values by their bits, as a stale marker equals nothing."""
    found = {}
    for group in groups:
        for place, labels in enumerate(group.labels):
            assert labels not in found
            row = row_of(group, place)
            found[labels] = [
                (time, row.histograms.get(time, np.float64(value).tobytes()))
                for time, value in zip(row.times.tolist(), row.values, strict=True)
            ]
    return found


class Other:
    """Another storage behind a server."""

    def __init__(self, external_labels: dict[str, str]) -> None:
        self.storage = MemoryStorage()
        self.asked: list[object] = []
        self.only_samples = False
        self.refusal: Response | None = None
        self._handler = ReadHandler(self.storage, lambda: external_labels, max_samples=5000)

    async def __call__(self, request: Request) -> Response:
        body = await request.body(10**6)
        message = V1["ReadRequest"].FromString(unpack(body))
        self.asked.append(message)
        if self.refusal is not None:
            return self.refusal
        if self.only_samples:
            del message.accepted_response_types[:]
            body = pack(message.SerializeToString())

        async def pieces():
            yield body

        return await self._handler(Request(request.method, request.path, "", request.headers, request.peer, pieces()))


@asynccontextmanager
async def reading(
    text: str = "", external_labels: dict[str, str] | None = None
) -> AsyncIterator[tuple[MergedStorage, MemoryStorage, Other]]:
    external = external_labels or {}
    other, local = Other(external), MemoryStorage()
    async with AsyncExitStack() as stack:
        server = HttpServer(other, [TCPListener("127.0.0.1", 0)])
        await stack.enter_async_context(running({"server": server}))
        url = f"http://127.0.0.1:{server.addresses[0][1]}/api/v1/read"
        storage = MergedStorage(local, lambda: NOW + 600_000)
        await storage.apply(parse(f"remote_read: [{{url: '{url}', {text}}}]").remote_read, external)
        await stack.enter_async_context(running({"storage": storage}))
        yield storage, local, other


async def ask(storage: MergedStorage, matchers=EVERYTHING, start: int = NOW, end: int = 2 * NOW):
    return await asyncio.to_thread(lambda: content(storage.select(matchers, start, end)))


@pytest.mark.parametrize("only_samples", [False, True])
async def test_older_samples_come_from_the_other_and_newer_ones_from_here(only_samples: bool) -> None:
    async with reading() as (storage, local, other):
        other.only_samples = only_samples
        other.storage.append(samples("shared", 300))
        other.storage.append(samples("there", 7, a="b"))
        local.append(samples("shared", 100, NOW + 15_000 * 30))
        local.append(samples("here", 3))
        found = await ask(storage)
        assert {dict(labels)["__name__"]: len(row) for labels, row in found.items()} == {
            "shared": 130,
            "there": 7,
            "here": 3,
        }
        # where both have a sample the local one counts
        shared = dict(found[labels_of({"__name__": "shared"})])
        assert shared[NOW + 15_000 * 35] == np.float64(5).tobytes()
        assert shared[NOW + 15_000 * 29] == np.float64(29).tobytes()
        engine = Engine()
        await asyncio.to_thread(engine.instant, "sum by (a) (there)", storage, NOW + 15_000)
        assert engine.label_cache.size == 0
        # what is only recent is not asked for
        asked = len(other.asked)
        assert set(await ask(storage, start=NOW + 700_000)) == {labels_of({"__name__": "shared"})}
        assert len(other.asked) == asked


async def test_external_labels_are_asked_for_and_taken_off_again() -> None:
    async with reading("read_recent: true", {"cluster": "east"}) as (storage, _, other):
        other.storage.append(samples("x", 2))
        assert set(await ask(storage)) == {labels_of({"__name__": "x"})}
        matcher = next(one for one in other.asked[0].queries[0].matchers if one.name == "cluster")
        assert (matcher.type, matcher.value) == (0, "east")
        # who asks for the label itself gets it
        found = await ask(storage, [*EVERYTHING, Matcher("cluster", MatchOp.EQUAL, "east")])
        assert set(found) == {labels_of({"__name__": "x", "cluster": "east"})}
        assert not await ask(storage, [*EVERYTHING, Matcher("cluster", MatchOp.EQUAL, "west")])


async def test_nobody_is_asked_without_the_required_matchers() -> None:
    async with reading("required_matchers: {job: node}") as (storage, _, other):
        other.storage.append(samples("x", 2, job="node"))
        assert not await ask(storage)
        assert not other.asked
        assert len(await ask(storage, [Matcher("job", MatchOp.EQUAL, "node")])) == 1


@pytest.mark.parametrize(
    ("reply", "words"),
    [
        (Response(500, [], b"broken"), "server returned HTTP status 500 Internal Server Error: broken"),
        (Response(200, [("content-type", "text/html")], b"hello"), "unsupported content type: text/html"),
        (Response(200, [("content-type", "application/x-protobuf")], pack(b"\x0a\x00\x0a\x00")), "want 1, got 2"),
        (Response(200, [("content-type", "application/x-protobuf")], b"\xff\xff\xff\xff\xff\xff"), "snappy"),
    ],
)
async def test_an_answer_that_is_none_leaves_the_local_samples(
    reply: Response, words: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with reading() as (storage, local, other):
        other.refusal = reply
        local.append(samples("here", 3))
        assert len(await ask(storage)) == 1
        assert words in storage.readers[0].last_error
        assert words in caplog.text


async def test_an_answer_with_too_many_samples_is_refused() -> None:
    async with reading() as (storage, _, other):
        other.only_samples = True
        other.storage.append(samples("x", 5001, NOW - 5001 * 15_000))
        assert not await ask(storage, start=0)
        assert "exceeded sample limit (5000)" in storage.readers[0].last_error


@pytest.mark.parametrize(
    ("request_message", "words"),
    [
        ({"accepted_response_types": [7]}, "does not support any of the requested response types"),
        ({"queries": [{"matchers": [{"type": 9}]}]}, "invalid matcher type"),
        ({"queries": [{"matchers": [{"type": 2, "name": "a", "value": "("}]}]}, "missing"),
    ],
)
async def test_a_request_that_is_none_is_refused(request_message: dict, words: str) -> None:
    other = Other({})

    async def body():
        yield pack(V1["ReadRequest"](**request_message).SerializeToString())

    reply = await other._handler(Request("POST", "/", "", Headers([]), Peer("test"), body()))
    assert reply.status == 400
    assert words in reply.body.decode()


values = st.one_of(
    st.floats(allow_nan=False),
    st.just(STALE),
    st.builds(
        lambda count, bucket: Histogram(0, count, 2.0, 0.1, 0.0, {bucket: count}),
        st.floats(1, 1e6),
        st.integers(-5, 5),
    ),
)
rows = st.dictionaries(
    st.integers(0, 500).map(lambda at: NOW + at * 1000) | st.integers(-(10**13), 10**13),
    values,
    min_size=1,
    max_size=130,
)


def row(by_time: dict[int, float | Histogram]) -> Row:
    times = sorted(by_time)
    histograms = {time: value for time, value in by_time.items() if isinstance(value, Histogram)}
    plain = np.array([ABSENT if time in histograms else by_time[time] for time in times])
    return Row(np.array(times, np.int64), plain, histograms)


def without_hints(found):
    return {
        labels: [
            (time, (value.count, value.sum, value.positive) if isinstance(value, Histogram) else value)
            for time, value in series
        ]
        for labels, series in found.items()
    }


@pytest.mark.slow
@settings(max_examples=30)
@given(st.lists(rows, min_size=1, max_size=3))
def test_both_forms_keep_every_sample(all_rows: list[dict[int, float | Histogram]]) -> None:
    groups = grouped({labels_of({"n": str(at)}): row(one) for at, one in enumerate(all_rows)})
    expected = without_hints(content(groups))
    whole = length_delimited(b"\x0a", encode_result(groups, {}, 10**6))
    assert without_hints(content(read_result(whole))) == expected
    streamed = b"".join(stream(groups, {}, 0))
    assert without_hints(content(read_stream(streamed, 10**6, -(10**14), 10**14))) == expected


@pytest.mark.slow
def test_a_stream_is_sorted_and_its_frames_are_bounded() -> None:
    times = NOW + np.arange(300_000, dtype=np.int64) * 17
    noise = np.random.default_rng(7).random((2, len(times)))
    groups = [SeriesGroup([labels_of({"a": "2"}), labels_of({"a": "1"})], times, noise)]
    found = list(stream(groups, {"b": "x"}, 3))
    messages = [V1["ChunkedReadResponse"].FromString(data) for data in frames(b"".join(found), 2 << 20)]
    assert len(messages) > 4
    assert max(map(len, found)) < 3 << 19
    assert [m.chunked_series[0].labels[0].value for m in messages] == sorted(
        m.chunked_series[0].labels[0].value for m in messages
    )
    assert {m.query_index for m in messages} == {3}
    (back,) = read_stream(b"".join(found), 2 << 20, NOW, 2 * NOW)
    assert np.array_equal(back.values, noise[::-1])
    assert not is_absent(back.values).any()


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (lambda data: data[:-1], "unexpected EOF"),
        (lambda data: data[:3], "unexpected EOF"),
        (lambda data: data[:-1] + b"x", "checksum mismatch"),
        (lambda data: b"\xff" * 11 + data, "unexpected EOF"),
        (lambda data: frame(bytes(2000)), "exceeded the limit 1000 bytes"),
    ],
)
def test_damaged_frames_are_refused(damage, words: str) -> None:
    with pytest.raises(FrameError, match=words):
        list(frames(damage(frame(b"hello")), 1000))


async def test_series_are_listed_and_a_failure_is_a_warning_of_the_query() -> None:
    async with reading("read_recent: true") as (storage, local, other):
        local.append(samples("here", 1))
        other.storage.append(samples("there", 1))
        found = await asyncio.to_thread(storage.series, [EVERYTHING], FIRST, LAST)
        assert [labels[0][1] for labels in found] == ["here", "there"]
        other.refusal = Response(500, [], b"broken")
        result = await asyncio.to_thread(Engine().instant, "here + here", storage, NOW)
        (warning,) = result.warnings
        assert "broken" in warning
        assert len(result.labels) == 1


def test_buckets_that_are_too_fine_are_merged() -> None:
    message = V1["Histogram"]()
    to_message(Histogram(schema=9, count=3, positive={1: 1, 2: 1, 3: 1}), NOW, message)
    assert from_message(message) == Histogram(schema=8, count=3, positive={1: 2, 2: 1})


def test_series_that_external_labels_make_equal_are_both_streamed():
    groups = [
        SeriesGroup([labels_of(labels)], np.array([time]), np.ones((1, 1)))
        for labels, time in (({"a": "1"}, NOW), ({"a": "1", "b": "x"}, NOW + 1))
    ]
    (back,) = read_stream(b"".join(stream(groups, {"b": "x"}, 0)), 1 << 20, NOW, 2 * NOW)
    assert back.times.tolist() == [NOW, NOW + 1]

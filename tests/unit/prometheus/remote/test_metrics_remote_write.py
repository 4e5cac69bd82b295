"""Remote write from end to end: what one storage takes in arrives in another, over both versions of the protocol."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from email.utils import formatdate

import numpy as np
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.promlib.model.batch import Batch, Exemplar, Metadata
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, Matcher, MatchOp, labels_of
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.config.document import parse
from sextant._systems.prometheus.config.limitations import config_warnings
from sextant._systems.prometheus.created_timestamps import ZeroingStorage
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.keyed import KeyedSamples
from sextant._systems.prometheus.model.samples import STALE, STALE_BITS, is_stale
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.remote import queue_manager
from sextant._systems.prometheus.remote.backlog import Backlog
from sextant._systems.prometheus.remote.fanout import FanoutStorage
from sextant._systems.prometheus.remote.shards import Shards
from sextant._systems.prometheus.remote.write_batches import Part
from sextant._systems.prometheus.remote.write_handler import WriteReceiver
from sextant._systems.prometheus.remote.write_storage import WriteStorage
from sextant._systems.prometheus.tsdb import Storage
from tests.support.waits import until

V1, V2 = "prometheus.WriteRequest", "io.prometheus.write.v2.Request"
NOW = 1_700_000_000_000


class Store(MemoryStorage):
    """A storage that takes scrapes too, and keeps what it was given."""

    def __init__(self) -> None:
        super().__init__()
        self.samples: list[Sample] = []

    def append(self, samples):
        refused = super().append(samples)
        self.samples += samples
        return refused

    def target(self, labels: Labels) -> Store:
        return self

    def write(self, batch: Batch) -> int:
        self.append(
            [
                Sample(s, batch.times.get(at, batch.time), batch.histograms.get(at, float(batch.values[at])))
                for at, s in enumerate(batch.series)
            ]
        )
        self.append([Sample(s, batch.time, STALE) for s in batch.vanished])
        return 0

    def close(self) -> None:
        pass


class Receiver:
    """A receiver that can be told to refuse."""

    def __init__(self) -> None:
        self.storage = Store()
        self.requests: list[Request] = []
        self.refusals: list[Response] = []
        self._receiver = WriteReceiver(self.storage, SystemClock())

    async def __call__(self, request: Request) -> Response:
        self.requests.append(request)
        if self.refusals:
            await request.body(10**8)
            return self.refusals.pop(0)
        return await self._receiver(request)


@asynccontextmanager
async def writing(
    text: str, *, has_past: bool = False, user: str = ""
) -> AsyncIterator[tuple[FanoutStorage, Receiver, WriteStorage, Store]]:
    receiver, store = Receiver(), Store()
    async with AsyncExitStack() as stack:
        server = HttpServer(receiver, [TCPListener("127.0.0.1", 0)])
        await stack.enter_async_context(running({"server": server}))
        url = f"http://{user}127.0.0.1:{server.addresses[0][1]}/api/v1/write"
        settings = parse(f"remote_write: [{{url: '{url}', {text}}}]").remote_write
        heard = FanoutStorage(store)
        writers = WriteStorage(heard, store if has_past else None, flush_seconds=20)
        await writers.apply(settings, {"cluster": "east"})
        await stack.enter_async_context(running({"writers": writers}))
        yield heard, receiver, writers, store


def series(name: str, **labels: str) -> Labels:
    return labels_of({"__name__": name, **labels})


QUICK = "queue_config: {batch_send_deadline: 10ms, min_backoff: 1ms, max_backoff: 5ms}"


async def test_identical_entries_share_one_queue_with_a_warning() -> None:
    async with writing(QUICK) as (_, _, writers, _):
        entry = f"url: '{writers.writers[0].settings.url}'"
        config = parse(f"remote_write:\n- {entry}\n- {entry}\n- {{{entry}, name: other}}")
        await writers.apply(config.remote_write, {})
        assert [writer.settings.name for writer in writers.writers] == ["", "other"]
        (warning,) = config_warnings(config, [])
        assert "an identical entry comes before this one" in warning


@pytest.mark.parametrize("message", [V1, V2])
async def test_everything_that_is_stored_arrives(message: str) -> None:
    more = ", send_exemplars: true, send_native_histograms: true, metadata_config: {send: true, send_interval: 50ms}"
    async with writing(f"protobuf_message: {message}, {QUICK}{more}") as (storage, receiver, _, _):
        target = storage.target(())
        target.set_metadata("x", Metadata("counter", "Help.", "s"))
        layout = (series("x_total", a="b"), series("y"), series("z"))
        histogram = Histogram(
            schema=2, count=3, sum=1.5, positive={-3: 1, -2: 1, 4: 1}, negative={0: 0.5}, zero_count=1
        )
        exemplar = Exemplar(labels_of({"trace": "t"}), 0.5, NOW)
        target.write(
            Batch(NOW, layout, np.array([1.5, -0.0, 0]), (), {2: histogram}, {1: NOW - 5}, {}, {0: [exemplar]})
        )
        target.write(Batch(NOW + 1000, layout[:2], np.array([2.5, np.inf]), (layout[2],)))
        storage.append([Sample(series("rule"), NOW, 7.0), Sample(series("rule"), NOW + 1, 8.0)])
        await until(lambda: len(receiver.storage.samples) >= 9)
        found = {(dict(s.labels)["__name__"], s.time): s.value for s in receiver.storage.samples}
        stale = found.pop(("z", NOW + 1000))
        assert np.array([stale]).view(np.uint64)[0] == STALE_BITS
        assert found == {
            ("x_total", NOW): 1.5,
            ("y", NOW - 5): 0.0,
            ("z", NOW): histogram,
            ("x_total", NOW + 1000): 2.5,
            ("y", NOW + 1000): np.inf,
            ("rule", NOW): 7.0,
            ("rule", NOW + 1): 8.0,
        }
        assert {dict(sample.labels)["cluster"] for sample in receiver.storage.samples} == {"east"}
        assert [sample.exemplars for sample in receiver.storage.samples if sample.exemplars] == [(exemplar,)]
        await until(lambda: receiver.storage.metadata)
        assert receiver.storage.metadata == {"x" if message == V1 else "x_total": Metadata("counter", "Help.", "s")}
        headers = receiver.requests[0].headers
        assert headers.get("x-prometheus-remote-write-version") == ("0.1.0" if message == V1 else "2.0.0")


async def test_rules_choose_what_is_sent() -> None:
    rules = (
        "write_relabel_configs: [{source_labels: [__name__], regex: x, action: drop}, {regex: a, action: labeldrop}]"
    )
    async with writing(f"{QUICK}, {rules}") as (storage, receiver, _, _):
        for time in range(3):
            storage.append([Sample(series("x"), NOW + time, 1.0), Sample(series("y", a="1", b="2"), NOW + time, 1.0)])
        await until(lambda: len(receiver.storage.samples) == 3)
        assert {sample.labels for sample in receiver.storage.samples} == {series("y", b="2", cluster="east")}


async def test_refusals_are_repeated_in_order_or_given_up() -> None:
    async with writing(QUICK) as (storage, receiver, writers, _):
        receiver.refusals = [Response(503, [("retry-after", "0")]), Response(500)]
        for time in range(20):
            storage.append([Sample(series("x"), NOW + time, float(time))])
        await until(lambda: len(receiver.storage.samples) == 20)
        assert [sample.value for sample in receiver.storage.samples] == list(range(20))
        statistics = writers.writers[0].endpoint.statistics
        assert statistics.retried > 0
        assert statistics.dropped == 0
        receiver.refusals = [Response(400, [], b"no")]
        storage.append([Sample(series("x"), NOW + 100, 1.0)])
        await until(lambda: statistics.dropped == 1)
        assert "HTTP status 400 Bad Request: no" in statistics.last_error


async def test_the_credentials_of_a_url_are_sent() -> None:
    async with writing(QUICK, user="ann:p%40w@") as (storage, receiver, _, _):
        storage.append([Sample(series("x"), NOW, 1.0)])
        await until(lambda: receiver.requests)
        assert receiver.requests[0].headers.get("authorization") == "Basic YW5uOnBAdw=="


@pytest.mark.slow
async def test_samples_that_grow_too_old_between_retries_are_dropped() -> None:
    async with writing(QUICK.replace("}", ", sample_age_limit: 1s}")) as (storage, receiver, writers, _):
        receiver.refusals = [Response(503)] * 100_000
        storage.append([Sample(series("x"), round(SystemClock().now() * 1000), 1.0)])
        await until(lambda: writers.writers[0].endpoint.statistics.dropped == 1)


async def test_the_age_limit_goes_by_explicit_timestamps() -> None:
    async with writing(QUICK.replace("}", ", sample_age_limit: 1h}")) as (storage, receiver, writers, _):
        now = round(SystemClock().now() * 1000)
        times = {0: now - 7_200_000, 2: now - 1}
        storage.target(()).write(Batch(now, (series("old"), series("x"), series("y")), np.arange(3.0), times=times))
        await until(lambda: receiver.storage.samples)
        assert [(sample.time, sample.value) for sample in receiver.storage.samples] == [(now, 1.0), (now - 1, 2.0)]
        assert writers.writers[0].endpoint.statistics.too_old == 1


@pytest.mark.parametrize("has_zeros", [False, True])
async def test_scraped_samples_that_the_storage_refuses_are_not_sent(tmp_path, has_zeros: bool) -> None:
    local = Storage(tmp_path)
    async with running({"storage": local}), writing(QUICK) as (heard, receiver, writers, _):
        storage = FanoutStorage(ZeroingStorage(local) if has_zeros else local)
        storage.listeners = heard.listeners
        layout, target = tuple(map(series, "abcd")), storage.target(())
        target.write(Batch(NOW, layout, np.ones(4), times={1: NOW, 2: NOW, 3: NOW}))
        target.write(Batch(NOW + 9, layout, np.full(4, 2.0), times={1: NOW - 1, 2: NOW, 3: NOW + 1}))
        target.write(Batch(NOW + 5, (), np.zeros(0), layout[:2]))
        await writers.stop()
    sent = sorted((dict(sample.labels)["__name__"], sample.time - NOW) for sample in receiver.storage.samples)
    assert sent == [("a", 0), ("a", 9), ("b", 0), ("b", 5), ("c", 0), ("d", 0), ("d", 1)]


@pytest.mark.parametrize("way", ["scrape", "samples", "columns"])
async def test_the_zeros_of_counters_that_are_younger_than_the_server_are_sent_in_order(tmp_path, way: str) -> None:
    local = Storage(tmp_path)
    async with running({"storage": local}), writing(QUICK) as (heard, receiver, writers, _):
        zeroing = ZeroingStorage(local)
        zeroing.started_at = NOW
        storage = FanoutStorage(zeroing)
        storage.listeners = heard.listeners
        layout, target = (series("old"), series("new")), storage.target(())
        starts = {10: 5, 20: 5, 30: 25, 40: 28}  # the last zero is out of order
        samples = []
        for time, start in starts.items():
            samples += [Sample(layout[0], NOW + time, 1.0, NOW - 5), Sample(layout[1], NOW + time, 1.0, NOW + start)]
            if way == "scrape":
                target.write(Batch(NOW + time, layout, np.ones(2), start_times={0: NOW - 5, 1: NOW + start}))
        if way == "samples":
            storage.append(samples)
        elif way == "columns":
            storage.append_batch(KeyedSamples.of(samples))
        await writers.stop()

    def sent(name):
        return [(one.time - NOW, one.value) for one in receiver.storage.samples if ("__name__", name) in one.labels]

    assert sent("old") == [(10, 1), (20, 1), (30, 1), (40, 1)]
    assert sent("new") == [(5, 0), (10, 1), (20, 1), (25, 0), (30, 1), (40, 1)]


async def test_the_date_of_a_retry_after_header_is_waited_for(monkeypatch) -> None:
    receive, arrivals = Receiver.__call__, []
    date = int(SystemClock().now()) + 2

    async def note_arrival(self, request):
        arrivals.append(SystemClock().now())
        return await receive(self, request)

    monkeypatch.setattr(Receiver, "__call__", note_arrival)
    async with writing(QUICK.replace("}", ", retry_on_http_429: true}")) as (storage, receiver, _, _):
        receiver.refusals = [Response(429, [("retry-after", formatdate(date, usegmt=True))])]
        storage.append([Sample(series("x"), NOW, 1.0)])
        await until(lambda: receiver.storage.samples)

    assert len(arrivals) == 2
    assert arrivals[1] > date - 0.1  # timers may be a little early


@pytest.mark.slow
async def test_more_senders_work_while_there_is_much_to_send() -> None:
    text = "queue_config: {max_samples_per_send: 10, max_shards: 8, batch_send_deadline: 10ms}"
    async with writing(text) as (storage, receiver, writers, _):
        targets = [storage.target(series("target", n=str(n))) for n in range(12)]
        layouts = [tuple(series("x", t=str(t), s=str(s)) for s in range(25)) for t in range(len(targets))]
        for step in range(4):
            for target, layout in zip(targets, layouts, strict=True):
                target.write(Batch(NOW + step, layout, np.full(25, float(step))))
        await until(lambda: len(receiver.storage.samples) == 1200)
        assert writers.writers[0].senders > 1
        by_series: dict[Labels, list[float]] = {}
        for sample in receiver.storage.samples:
            by_series.setdefault(sample.labels, []).append(sample.value)
        assert all(values == [0, 1, 2, 3] for values in by_series.values())


@pytest.mark.slow
async def test_what_a_receiver_missed_is_read_from_the_storage() -> None:
    now = int(SystemClock().now() * 1000) - 200_000
    text = "queue_config: {capacity: 50, max_shards: 1, batch_send_deadline: 10ms, min_backoff: 5ms, max_backoff: 5ms}"
    async with writing(text, has_past=True) as (storage, receiver, writers, _):
        receiver.refusals = [Response(500) for _ in range(60)]
        target = storage.target(())
        layout = tuple(series("x", s=str(s)) for s in range(10))
        for step in range(150):
            target.write(Batch(now + step * 1000, layout, np.full(10, float(step))))
        await until(lambda: len({(s.labels, s.time) for s in receiver.storage.samples}) == 1500)
        assert writers.writers[0].endpoint.statistics.dropped == 0
        later = int(SystemClock().now() * 1000)
        await until(lambda: writers.writers[0]._backlog is None)
        target.write(Batch(later, layout, np.full(10, -1.0)))
        await until(lambda: receiver.storage.samples[-1].value == -1.0)


async def test_a_stop_sends_what_waits() -> None:
    async with writing("queue_config: {batch_send_deadline: 1h}") as (storage, receiver, _, _):
        storage.append([Sample(series("x"), NOW, 1.0)])
        await SystemClock().sleep(0.2)
        assert receiver.storage.samples == []
    assert len(receiver.storage.samples) == 1


async def test_stale_markers_are_found_by_their_bits() -> None:
    async with writing(QUICK) as (storage, receiver, _, _):
        storage.target(()).write(Batch(NOW, (), np.zeros(0), (series("x"),)))
        await until(lambda: receiver.storage.samples)
        (group,) = receiver.storage.select([Matcher("__name__", MatchOp.EQUAL, "x")], NOW, NOW)
        assert is_stale(group.values).all()


async def test_a_success_without_counts_is_a_failure_of_the_second_version() -> None:
    async with writing(f"protobuf_message: {V2}, {QUICK}") as (storage, receiver, writers, _):
        receiver.refusals = [Response(204)]
        storage.append([Sample(series("x"), NOW, 1.0)])
        statistics = writers.writers[0].endpoint.statistics
        await until(lambda: statistics.dropped == 1)
        assert "confirms no sample" in statistics.last_error


@pytest.mark.parametrize("late", [3, 80])
async def test_catching_up_sends_samples_of_any_time(late: int) -> None:
    now = int(SystemClock().now() * 1000)
    text = "queue_config: {capacity: 50, max_shards: 1, batch_send_deadline: 10ms}"
    async with writing(text, has_past=True) as (storage, receiver, _, store):
        for step in range(70):
            storage.append([Sample(series("x"), now - 1000 + step, 1.0)])
        storage.append([Sample(series("late"), now - 90_000 + step, 1.0) for step in range(late)])
        layout = (series("plain"), series("behind"), series("ahead"))
        storage.target(()).write(Batch(now, layout, np.ones(3), times={1: now - 30_000, 2: now + 300_000}))
    sent, stored = ([(s.labels[0], s.time) for s in one.samples] for one in (receiver.storage, store))
    assert set(sent) == set(stored)
    (kept,) = receiver.storage.select([Matcher("__name__", MatchOp.EQUAL, "late")], 0, 2 * now)
    assert len(kept.times) == late
    assert late > 50 or len(sent) == len(stored)


@pytest.mark.slow
async def test_one_target_is_sent_over_several_shards_in_order_while_it_grows(monkeypatch) -> None:
    receive, delays = Receiver.__call__, random.Random(1)
    in_flight = peak = 0

    async def slowly(self, request):
        nonlocal in_flight, peak
        in_flight += 1
        peak = max(peak, in_flight)
        await SystemClock().sleep(delays.random() / 50)
        in_flight -= 1
        return await receive(self, request)

    monkeypatch.setattr(Receiver, "__call__", slowly)
    queue = "queue_config: {min_shards: 8, max_shards: 12, max_samples_per_send: 20, batch_send_deadline: 10ms}"
    async with writing(queue) as (storage, receiver, _, _):
        target, sizes = storage.target(()), [10, 10, 50, 50, 400, 400, 400]
        for step, size in enumerate(sizes):
            target.write(Batch(NOW + step, tuple(series("x", n=str(n)) for n in range(size)), np.zeros(size)))
        await until(lambda: len(receiver.storage.samples) == sum(sizes))
    times = {}
    for sample in receiver.storage.samples:
        times.setdefault(sample.labels, []).append(sample.time)
    assert all(found == sorted(found) for found in times.values())
    assert peak > 4


@pytest.mark.slow
async def test_a_small_target_that_falls_behind_is_resharded_and_the_senders_end_afterwards(monkeypatch) -> None:
    receive, opened, held = Receiver.__call__, asyncio.Event(), []

    async def hold_later_ones(self, request):
        if len(self.storage.samples) >= 40 * 8:  # the first 3 and 5 scrapes have one and two shards
            held.append(request)
            await opened.wait()
        return await receive(self, request)

    monkeypatch.setattr(Receiver, "__call__", hold_later_ones)
    monkeypatch.setattr(queue_manager, "IDLE_SECONDS", 0.3)
    queue = "queue_config: {max_shards: 4, max_samples_per_send: 40, batch_send_deadline: 10ms}"
    async with writing(queue) as (storage, receiver, writers, _):
        target, layout = storage.target(()), tuple(series("x", n=str(n)) for n in range(40))
        for step in range(50):
            target.write(Batch(NOW + step, layout, np.zeros(40)))

        await until(lambda: len(held) == 4)
        opened.set()
        await until(lambda: len(receiver.storage.samples) == 2000)
        await until(lambda: writers.writers[0].senders == 1)
    for labels in layout:
        assert [one.time for one in receiver.storage.samples if labels[1] in one.labels] == [*range(NOW, NOW + 50)]


def test_a_request_for_a_shard_with_a_backlog_blocks_no_other_shard() -> None:
    shards, sample = Shards(), Sample(series("x"), NOW, 1.0)
    parts = [
        Part(NOW, KeyedSamples.of([sample] * size), shard=n, shard_count=4) for n, size in enumerate([15, 7, 11, 7])
    ]
    for _ in range(10):
        shards.add("target", parts, 0.0)

    assert [len(shards.take(40) or ()) for _ in range(5)] == [30, 35, 33, 35, 0]


@pytest.mark.slow
@pytest.mark.parametrize("replaced", ["scrape loop", "queue"])
async def test_samples_after_a_reload_do_not_overtake_those_before_it(monkeypatch, replaced: str) -> None:
    receive = Receiver.__call__

    async def receive_slowly(self, request):
        await SystemClock().sleep(0.01)
        return await receive(self, request)

    monkeypatch.setattr(Receiver, "__call__", receive_slowly)
    async with writing(QUICK.replace("}", ", max_samples_per_send: 1}")) as (storage, receiver, writers, _):
        target, layout = storage.target(series("target")), (series("x"),)
        for step in range(30):
            target.write(Batch(NOW + step, layout, np.zeros(1)))
        settings = writers.writers[0].settings
        if replaced == "queue":
            settings = replace(settings, send_exemplars=True)
        else:
            target = storage.target(series("target"))
        reloading = asyncio.create_task(writers.apply([settings], {"cluster": "east"}))
        await SystemClock().sleep(0)
        target.write(Batch(NOW + 30, (series("y"),), np.zeros(1), layout))
        await reloading
        await until(lambda: len(receiver.storage.samples) == 32)

    assert [one.time for one in receiver.storage.samples if layout[0][0] in one.labels] == [*range(NOW, NOW + 31)]


@pytest.mark.slow
async def test_no_senders_are_added_while_the_endpoint_fails() -> None:
    async with writing(QUICK.replace("}", ", max_samples_per_send: 1}")) as (storage, receiver, writers, _):
        receiver.refusals, (writer,) = [Response(503)] * 100_000, writers.writers
        storage.append([Sample(series("x"), NOW, 1.0)])
        await until(lambda: writer.endpoint.is_failing)
        writer._begin_sender()  # an idle one, which would start the next
        storage.append([Sample(series("y", n=str(n)), NOW, 1.0) for n in range(20)])
        for number in range(20):
            labels = series("z", n=str(number))
            storage.target(labels).write(Batch(NOW, (labels,), np.zeros(1)))
        await until(lambda: writer.pending < 40)
        requests = len(receiver.requests)
        await until(lambda: len(receiver.requests) > requests + 10)
        assert writer.senders == 2
        receiver.refusals = []
        await until(lambda: len(receiver.storage.samples) == 41)


def test_falling_behind_again_sends_no_sample_twice() -> None:
    backlog, layout = Backlog(NOW, limit=3), (series("lagging"), series("x"))
    assert backlog.take_slice(NOW) == (NOW, NOW)
    for delay in (10, 20):
        backlog.add("target", Batch(NOW + delay, layout, np.ones(2), times={0: NOW + delay - 15}))

    assert not backlog.is_read
    assert [(batch.series, dict(batch.times)) for _, batch in backlog.take_held()] == [(layout[:1], {0: NOW - 5})]
    assert backlog.take_slice(NOW + 20) == (NOW + 1, NOW + 20)

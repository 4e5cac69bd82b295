"""Received histograms, exemplars and start times on their way through the storage and its wrappers."""

import tracemalloc
from dataclasses import replace

import numpy as np
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.promlib.columns.columns import ExemplarColumns
from sextant._shared.promlib.model.batch import Batch, Exemplar
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.prompb import V2
from sextant._shared.wire.http.messages import Headers, Peer, Request
from sextant._systems.prometheus.config.document import parse
from sextant._systems.prometheus.created_timestamps import ZeroingStorage
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.keyed import KeyedSamples
from sextant._systems.prometheus.model.storage import Refusal, Sample
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.remote.compression import pack, unpack
from sextant._systems.prometheus.remote.fanout import FanoutStorage
from sextant._systems.prometheus.remote.queue_manager import QueueManager
from sextant._systems.prometheus.remote.requests.decoding import decode_request
from sextant._systems.prometheus.remote.write_batches import request_body
from sextant._systems.prometheus.remote.write_handler import WriteReceiver
from sextant._systems.prometheus.tsdb import Options
from sextant._systems.prometheus.tsdb.disk import pages

NOW = 1_700_000_000_000
X, Y = (("__name__", "x"),), (("__name__", "y"),)
HISTOGRAM = Histogram(3, 2.0, 1.5, positive={-(2**30): 1.0, 2**30: 1.0})


async def post(storage, symbols, entries):
    async def pieces():
        yield pack(V2["Request"](symbols=symbols, timeseries=entries).SerializeToString())

    headers = Headers({"content-type": "application/x-protobuf;proto=io.prometheus.write.v2.Request"})
    return await WriteReceiver(storage, SystemClock())(Request("POST", "/", "", headers, Peer("test"), pieces()))


def exemplar(time, value=1.0):
    return Exemplar((("trace_id", "a"),), value, time)


@pytest.mark.slow
@pytest.mark.parametrize(
    "entries",
    [
        [{"labels_refs": [1, 2], "samples": [{}]}] * 600,
        [{"labels_refs": [1, 2] * 600}],
        [{"labels_refs": [1, 2], "samples": [{}] * 9000}],
        [{"labels_refs": [1, 2], "exemplars": [{}] * 600}],
        [{"labels_refs": [1, 3], "exemplars": [{"labels_refs": [3, 2]}] * 600}],
        [{"labels_refs": [1, 3 + name], "samples": [{}], "metadata": {"help_ref": 2}} for name in range(600)],
    ],
    ids=["series", "labels", "samples", "exemplars", "exemplar labels", "help"],
)
async def test_a_long_symbol_that_is_used_too_often_gets_413(storage, entries):
    reply = await post(storage, ["", "__name__", "x" * 2**19, *map(str, range(600))], entries)
    assert reply.status == 413
    assert storage.series([[]], 0, NOW) == []


@pytest.mark.slow
def test_a_large_batch_may_repeat_a_long_command_line():
    entries = [{"labels_refs": [1, 2, 2, 3], "samples": [{}]}] * 10_000
    body = V2["Request"](symbols=["", "__name__", "x", "y" * 5000], timeseries=entries).SerializeToString()
    assert len(decode_request(body, is_second=True).samples.keys) == 10_000


async def test_spans_in_any_order_and_empty_buckets_beyond_the_bounds_are_stored(storage):
    unsorted = {"positive_spans": [{"offset": 5, "length": 1}, {"offset": -2, "length": 2}], "positive_deltas": [1] * 3}
    padded = {"schema": -53, "positive_spans": [{"length": 2}], "positive_deltas": [1, -1], "negative_spans": [{}]}
    entry = {"labels_refs": [1, 2], "histograms": [unsorted, padded | {"timestamp": 1}]}
    assert (await post(storage, ["", "__name__", "x"], [entry])).status == 204
    (group,) = storage.select([], 0, NOW)
    assert [one.positive for one in group.histograms[0].values()] == [{4: 2, 5: 4}, {0: 1}]


async def test_a_huge_span_is_refused_but_a_wrong_count_is_stored(storage):
    histograms = [{"positive_spans": [{"length": 2**31 - 1}]}, {"count_int": 2, "zero_count_int": 1}]
    reply = await post(storage, ["", "__name__", "x"], [{"labels_refs": [1, 2], "histograms": histograms}])
    assert reply.status == 400
    assert b"spans need 2147483647 buckets" in reply.body
    (group,) = storage.select([], 0, NOW)
    assert group.histograms[0][0].count == 2


async def test_a_long_exemplar_is_stored_and_a_late_one_is_no_error(storage):
    for step in range(2):
        exemplars = [{"labels_refs": [2, 3], "timestamp": NOW - step}]
        entry = {"labels_refs": [1, 2], "samples": [{"timestamp": NOW + step}], "exemplars": exemplars}
        assert (await post(storage, ["", "__name__", "x", "y" * 600], [entry])).status == 204
    assert storage.exemplars.all() == [(X, Exemplar((("x", "y" * 600),), 0.0, NOW))]


def test_histograms_that_share_no_buckets_make_no_quadratic_page():
    histograms = {at: Histogram(positive=dict.fromkeys(range(at * 9, at * 9 + 5), 1.0)) for at in range(400)}
    page = memoryview(pages.encode_histograms(histograms, 1))
    assert sum(table.size for _, table in pages.decode_histogram_tables(page)) < 400 * 2000 / 3
    assert pages.decode_histograms(page) == histograms


def drifting(at):
    return Sample(X, NOW + at * 1000, Histogram(8, 5.0, at, positive=dict.fromkeys(range(at * 9, at * 9 + 5), 1.0)))


@pytest.mark.slow
async def test_a_query_of_histograms_that_share_no_buckets_makes_no_quadratic_table(storage):
    storage.append(list(map(drifting, range(1500))))
    tracemalloc.start()
    try:
        found = Engine().instant("changes(x[1h])", storage, NOW + 1_500_000)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert found.values.tolist() == [[1499]]
    assert peak < 8 * 1500 * 7500  # one table with all buckets


@pytest.mark.slow
async def test_new_and_late_histograms_join_a_series_of_several_tables(open_storage):
    memory = MemoryStorage()
    memory.append(list(map(drifting, range(500))))
    queries = "histogram_quantile(0.3, rate(x[9s]))", "histogram_sum(sum_over_time(x[9s]))", "resets(x[1m])"

    def results(source):
        return [Engine().range(query, source, NOW + 5000, NOW + 499_000, 7000).values.tolist() for query in queries]

    async with open_storage(Options(out_of_order_window=10**6)) as storage:
        for part in (range(100, 400), range(400, 402), range(402, 500), range(100)):
            assert not storage.append(list(map(drifting, part)))
            found = results(storage)
    assert found == results(memory)


async def test_late_exemplars_within_the_window_are_stored_once(open_storage):
    async with open_storage(Options(out_of_order_window=100)) as storage:
        for step, age in enumerate([0, 50, 50, 100]):
            outcome = storage.append_batch(KeyedSamples.of([Sample(X, NOW + step, 1.0, 0, (exemplar(NOW - age),))]))
            assert list(outcome.late_exemplars) == [0] * (age == 100)
        assert storage.select_exemplars([()], 0, NOW) == [(X, [exemplar(NOW - 50), exemplar(NOW)])]


async def test_a_scraped_exemplar_without_a_time_is_stored_and_passed_on_once(storage):
    target, passed_on = storage.target(()), []
    for time, value in enumerate([1.0, 1.0, 2.0], NOW):
        batch = Batch(time, (X,), np.ones(1), exemplars=ExemplarColumns.of({0: [exemplar(0, value)]}).scraped_at(time))
        target.write(batch)
        passed_on += target.accepted(batch).exemplars.get(0, ())
    assert passed_on == [one for _, one in storage.exemplars.all()] == [exemplar(NOW), exemplar(NOW + 2, 2.0)]


async def test_start_times_become_zeros_and_refusals_keep_their_places(storage):
    samples = [Sample(X, NOW, 5.0, NOW - 9, (exemplar(NOW),)), Sample(Y, NOW, HISTOGRAM, NOW - 9), Sample(X, NOW, 6.0)]
    outcome = ZeroingStorage(storage).append_batch(KeyedSamples.of(samples))
    assert outcome.refusals == {2: Refusal.SUPERSEDED}
    assert outcome.new_exemplars == {0: (exemplar(NOW),)}
    (group,) = storage.select([], 0, NOW)
    assert group.times.tolist() == [NOW - 9, NOW]
    assert group.values[0].tolist() == [0, 5]
    assert [one.positive for one in group.histograms[1].values()] == [{}, HISTOGRAM.positive]


async def test_what_is_accepted_of_a_batch_is_relabelled_and_queued(storage):
    rules = "write_relabel_configs: [{source_labels: [__name__], regex: y, action: drop}]"
    entry = f"url: 'http://unused.test', send_exemplars: true, send_native_histograms: true, {rules}"
    queue = QueueManager(parse(f"remote_write: [{{{entry}}}]").remote_write[0], {"site": "a"}, SystemClock())
    fanout = FanoutStorage(storage)
    fanout.listeners.append(queue)
    sent = [Sample(X, NOW, 1.0, 7), Sample(X, NOW + 1, HISTOGRAM, 7, (exemplar(NOW),))]
    fanout.append_batch(KeyedSamples.of([Sample(Y, NOW, 1.0), sent[0], Sample(X, NOW - 1, 2.0), sent[1]]))
    body = unpack(request_body(queue._shards.take(100).parts, is_second=True))
    await queue.stop(0)
    found = decode_request(body, is_second=True).samples.decoded()
    assert found == [replace(sample, labels=(*X, ("site", "a"))) for sample in sent]


async def test_samples_that_arrived_out_of_order_are_queued_in_order():
    settings = parse("remote_write: [{url: 'http://unused.test', send_native_histograms: true}]").remote_write[0]
    queue, samples = QueueManager(settings, {}, SystemClock()), [Sample(X, NOW + 1, HISTOGRAM), Sample(X, NOW, 1.0)]
    queue.hear_keyed(KeyedSamples.of(samples))
    (part,) = queue._shards.take(100).parts
    await queue.stop(0)
    assert part.samples.decoded() == samples[::-1]


async def test_an_invalid_histogram_moves_no_other_samples_refusal_or_exemplar(storage):
    invalid = Sample(Y, NOW, replace(HISTOGRAM, count=-1.0))
    samples = [invalid, Sample(X, NOW, 1.0, 0, (exemplar(NOW),)), Sample(X, NOW, 2.0)]
    outcome = FanoutStorage(storage).append_batch(KeyedSamples.of_objects(samples))
    assert outcome.refusals == {0: Refusal.HISTOGRAM, 2: Refusal.SUPERSEDED}
    assert outcome.new_exemplars == {1: (exemplar(NOW),)}
    assert storage.series([], 0, NOW) == [X]

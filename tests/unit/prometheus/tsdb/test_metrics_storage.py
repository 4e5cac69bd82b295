"""What goes in comes out: scrapes, single samples, and all of it after a restart."""

import numpy as np

from sextant._shared.promlib.model.batch import Batch, Exemplar, Metadata
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Refusal, Sample
from sextant._systems.prometheus.tsdb import Options

from .samples import START, layout, named, samples


async def test_scrapes_are_rows(storage):
    series = layout("a", "b", "c")
    target = storage.target((("job", "web"),))
    news = [target.write(Batch(START + 1000 * n, series, np.array([n, 2.0 * n, 7.0]))) for n in range(40)]
    assert news == [3] + [0] * 39
    found = samples(storage, named("requests_total"))
    assert found[series[1]] == [(START + 1000 * n, 2.0 * n) for n in range(40)]
    assert set(found) == set(series)
    assert samples(storage, named("requests_total", instance="b"), START + 5000, START + 6000) == {
        series[1]: [(START + 5000, 10.0), (START + 6000, 12.0)]
    }


async def test_a_changed_layout_keeps_the_series(storage):
    first, second = layout("a", "b"), layout("b", "c")
    target = storage.target(())
    assert target.write(Batch(START, first, np.array([1.0, 2.0]))) == 2
    assert target.write(Batch(START + 10, second, np.array([3.0, 4.0]), vanished=[first[0]])) == 1
    assert target.write(Batch(START + 20, (), np.array([]), vanished=second)) == 0
    assert samples(storage, named("requests_total")) == {
        first[0]: [(START, 1.0), (START + 10, "stale")],
        first[1]: [(START, 2.0), (START + 10, 3.0), (START + 20, "stale")],
        second[1]: [(START + 10, 4.0), (START + 20, "stale")],
    }


async def test_a_restart_loses_nothing(open_storage):
    series = layout("a", "b", "c")
    histogram = Histogram(schema=3, count=5.0, sum=7.5, positive={1: 2.0, 4: 3.0})
    async with open_storage() as storage:
        target = storage.target(())
        for n in range(50):
            target.write(Batch(START + n, series, np.array([n, n / 3, 0.0]), histograms={2: histogram}))
        target.write(Batch(START + 50, series[1:], np.array([1.0, 2.0]), vanished=series[:1]))
        storage.append([Sample(labels_of({"__name__": "rule"}), START, 4.0)])
        storage.set_metadata("requests_total", Metadata("counter", "Requests."))
        exemplar = Exemplar((("trace_id", "abc"),), 0.5, START)
        target.write(Batch(START + 60, series[1:], np.array([1.0, 2.0]), exemplars={0: [exemplar]}))
        before = samples(storage, [])
    async with open_storage() as storage:
        assert samples(storage, []) == before
        assert before[series[2]][0] == (START, histogram)
        assert before[series[0]][-1] == (START + 50, "stale")
        assert storage.metadata()["requests_total"] == Metadata("counter", "Requests.")
        assert storage.select_exemplars([named("requests_total")], START, START) == [(series[1], [exemplar])]
        assert not storage.damages


async def test_single_samples_are_refused_in_the_words_of_the_original(storage):
    labels = labels_of({"__name__": "rule"})

    def refusal(time, value):
        refused = storage.append([Sample(labels, time, value)])
        return refused[0][1] if refused else None

    assert refusal(START, 1.0) is None
    assert refusal(START, 1.0) is None
    assert refusal(START, 2.0) is Refusal.DUPLICATE
    assert refusal(START - 1, 1.0) is Refusal.OUT_OF_ORDER
    assert refusal(START - 3_600_001, 1.0) is Refusal.OUT_OF_BOUNDS
    assert refusal(START + 1, STALE) is None
    assert samples(storage, named("rule")) == {labels: [(START, 1.0), (START + 1, "stale")]}


async def test_what_the_storage_says_of_itself(storage):
    series = [*layout("a", "b", "c"), *layout("a", metric="errors_total")]
    target = storage.target(())
    target.write(Batch(START, series, np.zeros(4)))
    storage.append([Sample(series[0], START - 1, 1.0)])
    counts = storage.cardinality(2)
    assert (counts.series, counts.label_pairs) == (4, 6)
    assert counts.series_by_metric == [("requests_total", 3), ("errors_total", 1)]
    assert counts.values_by_label == [("instance", 3), ("__name__", 2)]
    assert counts.bytes_by_label == [("__name__", 54), ("job", 12)]
    assert counts.series_by_pair == [("job=web", 4), ("__name__=requests_total", 3)]
    stats = storage.stats()
    assert (stats.series, stats.samples, stats.first_time, stats.blocks) == (4, 4, START, 0)
    assert stats.refused[Refusal.OUT_OF_ORDER] == 1


async def test_late_samples_are_taken_within_the_window(storage):
    labels = labels_of({"__name__": "late"})
    storage.configure(Options(out_of_order_window=60_000))
    storage.append([Sample(labels, START + 90_000, 90_000.0), Sample(labels, START, 0.0)])
    times = [START + 40_000, START + 50_000, START + 20_000]
    refused = storage.append([Sample(labels, time, float(time - START)) for time in times])
    assert [(sample.time, reason) for sample, reason in refused] == [(START + 20_000, Refusal.TOO_OLD)]
    assert [time - START for time, _ in samples(storage)[labels]] == [0, 40_000, 50_000, 90_000]
    target = storage.target(())
    target.write(Batch(START + 100_000, [labels], np.array([1.0])))
    target.write(Batch(START + 95_000, [labels], np.array([2.0])))
    await storage.write_blocks()
    assert [time - START for time, _ in samples(storage)[labels]] == [0, 40_000, 50_000, 90_000, 95_000, 100_000]


async def test_exemplars_and_metadata_outlive_their_log(open_storage):
    series = layout("a")
    exemplars = [Exemplar((("trace_id", str(number)),), 0.5, START + number) for number in range(3)]
    async with open_storage(Options(max_exemplars=2)) as storage:
        target = storage.target(())
        for number, exemplar in enumerate(exemplars):
            target.write(Batch(START + number, series, np.zeros(1), exemplars={0: [exemplar]}))
            target.write(Batch(START + number + 10, series, np.zeros(1), exemplars={0: [exemplar]}))
            storage.set_metadata("requests_total", Metadata("counter", f"Help {number}."))
        await storage.write_blocks()
        storage.set_metadata("requests_total", Metadata("counter", "The newest."))
        target.write(Batch(START + 50, series, np.zeros(1)))
        assert storage.select_exemplars([()], 0, 1 << 60) == [(series[0], exemplars[1:])]
    async with open_storage(Options(max_exemplars=2)) as storage:
        assert storage.select_exemplars([()], 0, 1 << 60) == [(series[0], exemplars[1:])]
        assert storage.metadata()["requests_total"].help == "The newest."


async def test_histograms_that_make_no_sense_are_refused(storage):
    labels = labels_of({"__name__": "sizes"})
    wrong = [
        Histogram(count=-1.0),
        Histogram(count=1.0, positive={0: -1.0}),
        Histogram(schema=60),
        Histogram(schema=1, custom_values=(1.0,)),
        Histogram(schema=-53, custom_values=(2.0, 1.0)),
        Histogram(schema=-53, custom_values=(1.0,), positive={2: 1.0}),
    ]
    given = [
        Sample(labels, START + number, histogram) for number, histogram in enumerate([*wrong, Histogram(count=1.0)])
    ]
    assert storage.append(given) == [(sample, Refusal.HISTOGRAM) for sample in given[:-1]]
    assert len(samples(storage)[labels]) == 1
    assert storage.stats().refused[Refusal.HISTOGRAM] == 6

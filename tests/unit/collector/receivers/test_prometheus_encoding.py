"""The bytes that the receiver writes have the data points that earlier releases built as protobuf's objects."""

import math
import os
import random

import numpy as np
import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric

from sextant._shared.promlib.model.batch import Batch, Metadata
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS
from sextant._shared.promlib.scrape.batch_builder import BatchBuilder
from sextant._shared.promlib.textparse.classic import Grouping
from sextant._shared.promlib.textparse.columns import read
from sextant._shared.promlib.textparse.protobuf import ProtobufReader
from sextant._systems.collector.receivers.prometheus.conversion import Conversion
from tests.support.expositions import random_family, scrambled_body
from tests.support.oracles import scraped_points as objects
from tests.support.oracles.scraped_layout import Planner

TARGET, EXTERNAL = {"job": "j", "instance": "i"}, {"site": "here"}
WRITERS = {
    "gauge": objects.add_number,
    "sum": objects.add_counted,
    "summary": objects.add_summary,
    "histogram": objects.add_histogram,
    "exponential_histogram": objects.add_exponential,
}


def described(name, kind, points):
    for point in points:
        if kind != "summary":
            point.exemplars.sort(key=str)
        yield name, kind, str(point)


def built_as_objects(planner, batch, before):
    series = [*batch.series, *batch.vanished]
    ended = {before.series[at]: one for at, one in before.histograms.items() if before.series[at] in batch.vanished}
    histograms = dict(batch.histograms) | {series.index(labels): one for labels, one in ended.items()}
    custom = {at for at, one in histograms.items() if one.schema == CUSTOM_BUCKETS}
    scrape = objects.Scrape(batch, [*batch.values, *[math.nan] * len(batch.vanished)], len(batch.series))
    for families in planner.layout(series, histograms.keys() - custom, custom).families["j", "i"].values():
        for family in families.values():
            points = getattr(Metric(), family.kind).data_points
            for group in family.groups.values():
                WRITERS[family.kind](points, group, scrape)
            yield from described(family.name, family.kind, points)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200 if os.environ.get("SEXTANT_LONG") else 4))
def test_changing_scrapes_of_all_types(seed):
    rng = random.Random(seed)
    reader = ProtobufReader(grouping=Grouping(start_times=True, custom_buckets=bool(seed & 1)))
    builder = BatchBuilder([(("__name__", "up"),)], track_times=True)
    conversion, planner = Conversion(TARGET, EXTERNAL, dict, trims_suffixes=False), Planner(TARGET, EXTERNAL)
    pool = [random_family(rng) for _ in range(12)]
    for number, metric in enumerate(metric for family in pool for metric in family["metric"]):
        metric["label"].append({"name": "n", "value": str(number)})
    before = Batch(0, (), np.zeros(0))
    for time in range(1, 15):
        if time % 3 == 1:
            body = scrambled_body(rng, rng.sample(pool, 8))
        columns = read(reader, body)
        batch = builder.batch(time, columns, [1])
        builder.written(columns)
        planner.metadata |= columns.metadata
        for name, metadata in columns.metadata.items():
            conversion.set_metadata(name, metadata)
        payload, found = conversion.payload(batch), []
        for scope in payload.message().resource_metrics[0].scope_metrics:
            for metric in scope.metrics:
                kind = metric.WhichOneof("data")
                found += described(metric.name, kind, getattr(metric, kind).data_points)
        assert found == list(built_as_objects(planner, batch, before))
        assert payload.item_count == len(found)
        before = batch


def test_a_count_that_is_no_number_does_not_cost_the_scrape():
    conversion = Conversion(TARGET, {}, dict, trims_suffixes=False)
    conversion.set_metadata("s", Metadata("summary"))
    batch = Batch(1, [(("__name__", "s_count"),), (("__name__", "up"),)], np.array([math.nan, 1]))
    summary, up = conversion.metrics(batch).resource_metrics[0].scope_metrics[0].metrics
    assert (summary.summary.data_points[0].count, up.gauge.data_points[0].as_double) == (0, 1)


def test_stale_markers_do_not_spoil_what_is_still_there():
    conversion = Conversion(TARGET, {}, dict, trims_suffixes=False)
    conversion.set_metadata("h", Metadata("histogram"))
    old, new = ((("__name__", "target_info"), ("version", version)) for version in "12")
    batch = Batch(1, [(("__name__", "h_count"),), new], np.ones(2), vanished=[(("__name__", "h_sum"),), old])
    (found,) = conversion.metrics(batch).resource_metrics
    assert {pair.key: pair.value.string_value for pair in found.resource.attributes}["version"] == "2"
    (point,) = found.scope_metrics[0].metrics[0].histogram.data_points
    assert (point.count, point.HasField("sum")) == (1, False)

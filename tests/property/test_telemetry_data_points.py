"""Encoded data points against protobuf's decoder and plain models. ``SEXTANT_EFFORT=100`` tries more inputs."""

import contextlib
import json
import tracemalloc
from collections import Counter
from random import Random

import pytest
from google.protobuf.message import DecodeError
from opentelemetry.proto.metrics.v1.metrics_pb2 import ExponentialHistogramDataPoint, MetricsData, NumberDataPoint

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.datapoints.metric import EXPONENTIAL_HISTOGRAM, SUM, Metric, metric_of, parse_point
from sextant._systems.collector.datapoints.table import StreamTable
from sextant._systems.collector.pdata.shallow import count_decoded
from sextant._systems.collector.wireplan.views import PayloadView
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import payload, processor
from tests.support.effort import scaled
from tests.support.otlp_fuzz import Requests, canonical, damaged, varint

pytestmark = pytest.mark.slow


class MetricRequests(Requests):
    """Has mostly valid temporalities, and lists of numbers in packed and unpacked pieces."""

    def field(self, field, depth):
        if field.name == "aggregation_temporality" and not self.is_odd():
            return varint(field.number << 3) + varint(self.rng.choice([1, 2]))
        if not field.is_packed:
            return super().field(field, depth)
        pieces = []
        for _ in range(self.rng.choice([1, 1, 3])):
            numbers = [Requests(self.rng, 0).field(field, depth) for _ in range(self.rng.randrange(4))]
            packed = b"".join(number[1:] for number in numbers)
            pieces += numbers if self.is_odd() else [varint(field.number << 3 | 2), varint(len(packed)), packed]
        return b"".join(pieces)


def random_message(rng, type_=MetricsData):
    return MetricRequests(rng, rng.choice([0, 0.02, 0.2])).message(type_.DESCRIPTOR)


def known_fields(data):
    message = MetricsData.FromString(data)
    message.DiscardUnknownFields()
    return canonical(message)


def rewritten(data):
    view = PayloadView("metrics", [data])
    for resource in view.resources():
        for scope in resource.children():
            for item in scope.children():
                metric = metric_of(item)
                metric.set_points([point.copy() for point in metric.points()])
                item.set_encoded(metric.encoded())
    return view.parts()[0]


def test_metrics_are_read_and_written_as_protobuf_does():
    for seed in range(scaled(60)):
        rng = Random(seed)
        request = random_message(rng)
        assert known_fields(rewritten(request)) == known_fields(request), seed
        request = damaged(rng, request)
        try:
            expected = known_fields(request)
        except DecodeError:
            with contextlib.suppress(DecodeError):
                rewritten(request)
        else:
            assert known_fields(rewritten(request)) == expected, seed


def test_a_point_keeps_unknown_fields():
    data = NumberDataPoint(as_int=1).SerializeToString() + b"\xf8\x07\x05\xfa\x07\x02hi"
    assert parse_point(SUM, data).copy().encoded() == data


def test_the_table_has_one_stream_for_attributes_in_any_order_and_encoding():
    for seed in range(scaled(150)):
        rng, table = Random(seed), StreamTable(1)
        data = random_message(rng, NumberDataPoint)
        pairs = list(NumberDataPoint.FromString(data).attributes)
        rng.shuffle(pairs)

        def stream(encoded, table=table):
            return table.stream(table.of_metric(b"", Metric()), parse_point(SUM, encoded), b"")

        first = stream(data)
        assert stream(NumberDataPoint(attributes=pairs).SerializeToString()) is first, seed
        other = NumberDataPoint(attributes=[*pairs[1:], {"key": "other"}]).SerializeToString()
        assert stream(other) is None, seed
        table.forget(0)
        assert stream(data) is first
        table.forget(1)
        assert stream(other) is not None
        assert stream(data) is None


def counts_at(point, scale):
    message, counts = ExponentialHistogramDataPoint.FromString(point.encoded()), Counter()
    for index, count in enumerate(message.positive.bucket_counts, message.positive.offset):
        counts[index >> message.scale - scale] += count
    return +counts


def random_exponential(rng):
    counts = rng.choices([0, 0, 1, 200, 1 << 40], k=rng.choice([0, 1, 9, 170]))
    positive = {"offset": rng.choice([-(2**31), -7, 0, 5, 2**31 - 171]), "bucket_counts": counts}
    message = ExponentialHistogramDataPoint(scale=rng.choice([-90, 0, 3, 3, 20]), positive=positive)
    return parse_point(EXPONENTIAL_HISTOGRAM, message.SerializeToString())


def test_exponential_histograms_add_and_subtract_however_far_apart_they_lie():
    for seed in range(scaled(150)):
        rng = Random(seed)
        one, other = random_exponential(rng), random_exponential(rng)
        total = one.copy()
        assert total.add(other)
        assert total.positive.size <= 160
        assert counts_at(total, total.scale) == counts_at(one, total.scale) + counts_at(other, total.scale), seed
        assert total.subtract(other)
        assert counts_at(total, total.scale) == counts_at(one, total.scale), seed


def transform(context, *statements):
    group = {"context": context, "error_mode": "silent", "statements": statements}
    return "transform", {"metric_statements": [group]}


def metrics_transform(action, *operations):
    every = {"include": "^(.?)", "match_type": "regexp", "new_name": "n", "group_resource_labels": {"a": "b"}}
    return "metrics_transform", {"transforms": [every | {"action": action, "operations": operations}]}


PROCESSORS = [
    ("cumulative_to_delta", {"initial_value": "keep"}),
    ("delta_to_cumulative", {}),
    ("delta_to_rate", {"metrics": ["", "a"]}),
    ("interval", {}),
    ("metric_start_time", {"strategy": "subtract_initial_point"}),
    metrics_transform("update", {"action": "experimental_scale_value", "experimental_scale": 0.5}),
    metrics_transform("insert", {"label": "a", "new_label": "b"}, {"action": "toggle_scalar_data_type"}),
    metrics_transform("combine", {"action": "aggregate_labels", "label_set": [], "aggregation_type": "median"}),
    metrics_transform("group"),
    transform("metric", 'set(unit, "s")', 'aggregate_on_attributes("sum", ["a"])', "scale_metric(0.5)"),
    transform("metric", "extract_percentile_metric(50.0)", "convert_summary_quantile_val_to_gauge()"),
    transform("metric", 'convert_exponential_histogram_to_histogram("uniform", [0.0, 1.5])', "extract_avg_metric()"),
    transform("datapoint", "merge_histogram_buckets(1.0)", 'convert_summary_sum_val_to_sum("delta", true)'),
]


async def output(type_, config, requests, *, is_planned):
    stage = processor(type_, json.dumps(config), Signal.METRICS, sink := Sink(), clock=VirtualClock())
    if type_ == "transform":
        stage.steps = stage.plan() if is_planned else None
    for request in requests:
        await stage.consume(Payload(Signal.METRICS, [request]))
    await stage.stop()
    for one in sink.payloads:
        assert one.item_count == count_decoded(Signal.METRICS, one.message())
    return [known_fields(one.data) for one in sink.payloads]


@pytest.mark.parametrize(("type_", "config"), PROCESSORS)
async def test_results_depend_neither_on_the_encoding_nor_on_the_engine(type_, config):
    for seed in range(scaled(4)):
        odd = random_message(Random(f"{type_} {config} {seed}"))
        usual = MetricsData.FromString(odd).SerializeToString()
        expected = await output(type_, config, [usual, usual], is_planned=False)
        assert await output(type_, config, [odd, usual], is_planned=True) == expected, seed


@pytest.mark.parametrize("type_", ["cumulative_to_delta", "delta_to_cumulative", "interval", "metric_start_time"])
async def test_streams_do_not_keep_their_requests_in_memory(type_):
    stage = processor(type_, "{}", Signal.METRICS, sink := Sink())
    data = {"is_monotonic": True, "data_points": [{"as_int": 1, "attributes": {"a": "b"}}]}
    tracemalloc.start()
    try:
        for number in range(20):
            sums = [{"name": str(number), "sum": data | {"aggregation_temporality": one}} for one in (1, 2)]
            await stage.consume(payload(Signal.METRICS, [*sums, {"description": "x" * 100_000}]))
            sink.payloads.clear()
        assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()

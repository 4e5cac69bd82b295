"""The translation of data points that the OTLP endpoint and the remote-write exporter share."""

import math

from opentelemetry.proto.metrics.v1.metrics_pb2 import HistogramDataPoint

from sextant.prometheus.otlptranslator.points import histogram_samples


def test_an_infinite_bound_makes_no_second_bucket_and_every_exemplar_finds_one():
    values = (1, 1.5, math.inf, math.nan, -math.inf)
    exemplars = [{"as_double": value, "time_unix_nano": time} for time, value in enumerate(values)]
    point = HistogramDataPoint(count=5, explicit_bounds=[1, math.inf], bucket_counts=[2, 3, 0], exemplars=exemplars)
    assert [
        (suffix, labels, value, [exemplar.time_unix_nano for exemplar in found])
        for suffix, labels, value, found in histogram_samples(point)
    ] == [("_count", {}, 5, []), ("_bucket", {"le": "1"}, 2, [0, 4]), ("_bucket", {"le": "+Inf"}, 5, [1, 2, 3])]

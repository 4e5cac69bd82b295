"""Instruments, read back by Prometheus' own client library."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from sextant._shared.foundation import instruments
from sextant._shared.foundation.instruments import Meter


def samples(meter):
    families = text_string_to_metric_families("\n".join(meter.lines()))
    return {(one.name, *one.labels.values()): one.value for family in families for one in family.samples}


def test_label_values_stay_text_and_buckets_are_cumulative():
    meter, odd = Meter(), 'a"} 1\nb\\'
    meter.counter("hits_total", "Hits.", "path").inc(odd, by=2)
    seconds = meter.histogram("seconds", "Time.", (1, 2))
    for value in (1, 1.5, 9):
        seconds.observe(value)
    assert samples(meter) == {
        ("hits_total", odd): 2,
        ("seconds_bucket", "1"): 1,
        ("seconds_bucket", "2"): 2,
        ("seconds_bucket", "+Inf"): 3,
        ("seconds_sum",): 11.5,
        ("seconds_count",): 3,
    }
    with pytest.raises(ValueError, match="registered twice"):
        meter.gauge("seconds", "Again.")


def test_label_sets_are_bounded(monkeypatch):
    monkeypatch.setattr(instruments, "MAX_SERIES", 1)
    meter = Meter()
    hits = meter.counter("hits_total", "Hits.", "path")
    for path in "abca":
        hits.inc(path)
    assert samples(meter) == {("hits_total", "a"): 2, ("hits_total", "other"): 2}

import os
import time
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.exposition import Histogram, family, process_lines


def test_a_family_has_its_help_its_kind_and_its_samples():
    assert family("puts_total", "counter", "Puts.", 3, '{kind="quick"} 2') == [
        "# HELP puts_total Puts.",
        "# TYPE puts_total counter",
        "puts_total 3",
        'puts_total{kind="quick"} 2',
    ]


def test_large_numbers_keep_their_digits():
    assert family("bytes", "gauge", "Bytes.", 2147483649, 2**52 + 1)[2:] == [
        "bytes 2147483649",
        "bytes 4503599627370497",
    ]


def test_the_buckets_of_a_histogram_hold_what_is_not_larger():
    histogram = Histogram((0.001, 0.5))
    for value in (0.0005, 0.001, 0.25, 3.0):
        histogram.observe(value)
    assert histogram.lines("seconds", "How long.") == [
        "# HELP seconds How long.",
        "# TYPE seconds histogram",
        'seconds_bucket{le="0.001"} 2',
        'seconds_bucket{le="0.5"} 3',
        'seconds_bucket{le="+Inf"} 4',
        "seconds_sum 3.2515",
        "seconds_count 4",
    ]


def test_a_process_tells_what_it_uses():
    values = {}
    for line in process_lines():
        if not line.startswith("#"):
            name, value = line.rsplit(maxsplit=1)
            values[name] = float(value)
    pages = [int(word) for word in Path("/proc/self/statm").read_text().split()[:2]]
    sizes = [count * os.sysconf("SC_PAGE_SIZE") for count in pages]
    assert values["process_virtual_memory_bytes"] == pytest.approx(sizes[0], rel=0.1)
    assert values["process_resident_memory_bytes"] == pytest.approx(sizes[1], rel=0.1)
    assert values["process_cpu_seconds_total"] == pytest.approx(time.process_time(), abs=0.5)
    assert 3 <= values["process_open_fds"] <= values["process_max_fds"]
    assert 0 <= SystemClock().now() - values["process_start_time_seconds"] < 86400

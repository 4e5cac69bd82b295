"""Buckets are added one by one, as in Prometheus. Since Python 3.12, ``sum`` would round differently."""

import math

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.promql.histograms.arithmetic import with_wider_zero
from sextant._systems.prometheus.promql.histograms.quantiles import NanEffect, histogram_fraction

TENTHS = Histogram(0, 1.0, math.nan, positive=dict.fromkeys(range(10), 0.1))
RUNNING_SUM = 0.9999999999999999


def test_a_fraction_counts_the_observations_in_order():
    fraction = histogram_fraction(-math.inf, math.inf, TENTHS)
    assert (fraction.value, fraction.effect) == (RUNNING_SUM, NanEffect.SKEW)


def test_a_wider_zero_bucket_takes_the_others_in_order():
    assert with_wider_zero(TENTHS, 512.0).zero_count == RUNNING_SUM

"""The token bucket, and the burst that an idle HTTP/2 peer may use."""

import pytest

from sextant._shared.foundation.concurrency.token_bucket import TokenBucket


def taken(bucket, now):
    return sum(bucket.take(now) for _ in range(1000))


def test_idle_time_never_adds_to_the_burst():
    bucket = TokenBucket(200, 10, 0.0)
    assert [taken(bucket, now) for now in (3600.0, 3600.5, 7200.0)] == [200, 5, 200]


def test_a_cost_that_is_too_high_takes_nothing():
    bucket = TokenBucket(10, 1, 0.0)
    assert [bucket.take(0.0, cost) for cost in (7, 4, 3, 1)] == [True, False, True, False]


def test_reservations_queue_up():
    bucket = TokenBucket(1, 10, 0.0)
    assert [bucket.reserve(0.0) for _ in range(3)] == pytest.approx([0.0, 0.1, 0.2])

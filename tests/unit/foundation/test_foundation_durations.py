"""Go's durations."""

import random

import pytest

from sextant._shared.foundation.formats.go.durations import (
    format_nanoseconds,
    format_seconds,
    parse_nanoseconds,
    parse_seconds,
)


@pytest.mark.parametrize(
    ("text", "seconds", "written"),
    [
        ("-0", 0, "0s"),
        ("+90s", 90, "1m30s"),
        ("1.h", 3600, "1h0m0s"),
        ("-.3s", -0.3, "-300ms"),
        ("1us500ns", 1.5e-6, "1.5µs"),
    ],
)
def test_values(text, seconds, written):
    assert (parse_seconds(text), format_seconds(seconds)) == (seconds, written)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "invalid"),
        (".s", "invalid"),
        ("--1s", "invalid"),
        ("2562048h", "invalid"),
        ("1m5", "missing unit"),
        ("1d", 'unknown unit "d"'),
    ],
)
def test_refusals(text, problem):
    with pytest.raises(ValueError, match=problem):
        parse_nanoseconds(text)


def test_what_is_written_is_read_back():
    rng = random.Random(1)
    for bits in list(range(64)) * 10:
        value = rng.randrange(-(1 << bits), 1 << bits)
        assert parse_nanoseconds(format_nanoseconds(value)) == value

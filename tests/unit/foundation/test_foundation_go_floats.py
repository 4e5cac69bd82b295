"""Go's float formats."""

import math
import random
import struct

import pytest

from sextant._shared.foundation.formats.go.floats import format_float, format_general, format_json, format_sample

FORMATS = (format_float, format_general, format_sample, format_json)


@pytest.mark.parametrize(
    ("value", "texts"),
    [
        (-0.0, "-0 -0 -0 -0"),
        (1e6, "1000000 1e+06 1000000 1000000"),
        (1.5e-5, "0.000015 1.5e-05 0.000015 0.000015"),
        (1e-7, "0.0000001 1e-07 1e-07 1e-7"),
        (1e21, "1000000000000000000000 1e+21 1e+21 1e+21"),
        (-math.inf, "-Inf -Inf -Inf -Inf"),
        (math.nan, "NaN NaN NaN NaN"),
    ],
)
def test_formats(value, texts):
    assert [write(value) for write in FORMATS] == texts.split()


def test_every_format_reads_back_exactly():
    rng = random.Random(1)
    values = [value for (value,) in struct.iter_unpack("d", rng.randbytes(8000)) if math.isfinite(value)]
    for value in values + [rng.random() * 10 ** rng.randint(-8, 22) for _ in range(1000)]:
        assert [float(write(value)) for write in FORMATS] == [value] * 4

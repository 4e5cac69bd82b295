"""The portable Pco codec and the pcodec package read what the other wrote."""

from contextlib import suppress

import numpy as np
import pytest

from sextant._shared.foundation import native
from sextant._systems.prometheus.tsdb.disk import portable_pco
from tests.support.effort import scaled

if native.missing_instructions():
    pytest.skip("this processor cannot run pcodec", allow_module_level=True)

from pcodec import ChunkConfig, DeltaSpec, ModeSpec, PagingSpec, standalone

pytestmark = pytest.mark.slow

SIZES = (1, 2, 3, 5, 255, 256, 257, 258, 513, 1500)
SPECIAL = np.array([np.nan, -np.nan, np.inf, -np.inf, -0.0, 5e-324, 1e300, -1e18])


def columns(random, size):
    """Yield what blocks hold, and the extremes of each type."""
    steps = random.integers(0, 1000, size)
    yield 1_700_000_000_000 + np.arange(size) * 15_000 + random.integers(0, 3, size)
    yield np.cumsum(steps) * 4096
    yield np.cumsum(np.cumsum(steps))
    yield np.resize(random.integers(-(2**62), 2**62, 37), size)
    yield random.integers(-(2**63), 2**63 - 1, size)
    yield np.full(size, 7)
    yield np.cumsum(steps).astype(np.uint32)
    yield np.resize(random.integers(0, 2**32, 19), size).astype(np.uint32)
    yield (random.integers(0, 2**32, size) // 77 * 77).astype(np.uint32)
    yield np.round(np.cumsum(random.normal(size=size)), 2)
    yield np.where(steps < 20, random.choice(SPECIAL, size), steps / 100)
    yield random.normal(size=size).astype(np.float32).astype(np.float64)
    yield random.integers(0, 2**64, size, np.uint64).view(np.float64)


def same(left, right):
    return left.dtype == right.dtype and left.tobytes() == right.tobytes()


@pytest.mark.parametrize("seed", range(scaled(2)))
def test_each_reads_what_the_other_wrote(seed):
    random = np.random.default_rng(seed)
    for size in SIZES:
        for numbers in columns(random, size):
            theirs = standalone.simple_compress(numbers, ChunkConfig(compression_level=int(random.integers(0, 13))))
            ours = portable_pco.compress(numbers)
            assert same(portable_pco.decompress(theirs, size, numbers.dtype.type), numbers)
            assert same(portable_pco.decompress(ours, size, numbers.dtype.type), numbers)
            assert same(standalone.simple_decompress(ours), numbers)


@pytest.mark.parametrize(
    "delta", [DeltaSpec.no_op(), DeltaSpec.try_consecutive(1), DeltaSpec.try_consecutive(7), DeltaSpec.try_lookback()]
)
def test_every_mode_is_read_with_every_delta_encoding_in_several_chunks(delta):
    for size in (3, 700):
        for numbers in columns(np.random.default_rng(size), size):
            is_float = numbers.dtype.kind == "f"
            modes = [ModeSpec.try_float_mult(0.01), ModeSpec.try_float_quant(29)] if is_float else []
            for mode in [ModeSpec.classic(), *(modes or [ModeSpec.try_int_mult(77)])]:
                config = ChunkConfig(mode_spec=mode, delta_spec=delta, paging_spec=PagingSpec.equal_pages_up_to(400))
                data = standalone.simple_compress(numbers, config)
                assert same(portable_pco.decompress(data, size, numbers.dtype.type), numbers)


def test_more_numbers_than_a_chunk_holds_are_written_compactly():
    times = 1_700_000_000_000 + np.arange(70_000) * 15_000
    data = portable_pco.compress(times)
    assert same(standalone.simple_decompress(data), times)
    assert len(data) < 100


def test_damaged_data_gives_numbers_or_a_value_error():
    random = np.random.default_rng(0)
    for numbers in columns(random, 300):
        data = standalone.simple_compress(numbers, ChunkConfig())
        with pytest.raises(ValueError, match="end early"):
            portable_pco.decompress(data[:-1], 300, numbers.dtype.type)
        with pytest.raises(ValueError, match="300 numbers instead of 301"):
            portable_pco.decompress(data, 301, numbers.dtype.type)
        for _ in range(scaled(20)):
            damaged = bytearray(data)
            damaged[random.integers(min(len(data), 80))] ^= 1 << random.integers(8)
            with suppress(ValueError):
                assert len(portable_pco.decompress(bytes(damaged), 300, numbers.dtype.type)) == 300

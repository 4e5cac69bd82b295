"""OpenTelemetry's consistent sampling: an item stays if its 56 random bits are not below the threshold."""

import math
from typing import Final

from mypy_extensions import i64, mypyc_attr

DIGITS: Final = 14
NEVER: Final = 1 << 56
LEAST: Final = 2.0**-56
_HEX: Final = frozenset("0123456789abcdefABCDEF")


@mypyc_attr(native_class=False)
class SamplingError(ValueError):
    """An item has invalid sampling information, or no source of randomness."""


def threshold_for(probability: float, precision: int) -> int:
    """Convert a sampling probability to a rejection threshold with ``precision`` hex digits.

    Probabilities near 0 or 1 get more digits.
    """
    if probability >= 1:
        return 0
    if probability < LEAST:
        return NEVER
    exponents = (math.frexp(probability)[1], math.frexp(1 - probability)[1])
    digits = min(DIGITS, max(precision + int(-exponent / 4) for exponent in exponents))
    threshold = NEVER - math.floor(probability * NEVER + 0.5)
    shift = 4 * (DIGITS - digits)
    return threshold if not shift else (threshold + (1 << shift - 1)) >> shift << shift


def probability_of(threshold: int) -> float:
    return (NEVER - threshold) / NEVER


def write_threshold(threshold: int) -> str:
    return format(threshold, "014x").rstrip("0") or "0"


def read_threshold(text: str) -> int:
    if len(text) > DIGITS:
        raise SamplingError(f"t-value exceeds 14 hex digits: {text}")
    if not text or not set(text) <= _HEX:
        raise SamplingError(f'strconv.ParseUint: parsing "{text}": invalid syntax')
    return int(text.ljust(DIGITS, "0"), 16)


def read_randomness(text: str) -> int:
    if len(text) != DIGITS:
        raise SamplingError(f"r-value must have 14 hex digits: {text}")
    if not set(text) <= _HEX:
        raise SamplingError(f'strconv.ParseUint: parsing "{text}": invalid syntax')
    return int(text, 16)


def trace_randomness(trace_id: bytes) -> int:
    """Return the random bits of a trace id, as W3C's trace context defines them."""
    return int.from_bytes(trace_id[9:16], "big")


_BUCKETS: Final = 1 << 14


def hashed_randomness(data: bytes, seed: int) -> int:
    """Derive the randomness value for ``hash_seed`` mode from a 32-bit FNV-1a hash.

    The hash's low 14 bits determine the decision.
    """
    digest: i64 = 0x811C9DC5
    seeded = seed.to_bytes(4, "little") + data
    for index in range(len(seeded)):
        digest = (digest ^ seeded[index]) * 0x01000193 & 0xFFFFFFFF
    bucket, rest = digest % _BUCKETS, digest >> 18
    return (_BUCKETS - 1 - bucket) << 42 | (rest ^ rest << 10) << 14 | bucket


def bucket_threshold(percentage: float) -> int:
    """Convert a sampling percentage to the rejection threshold for ``hash_seed`` mode."""
    return NEVER - (int(percentage * (_BUCKETS / 100)) << 42)

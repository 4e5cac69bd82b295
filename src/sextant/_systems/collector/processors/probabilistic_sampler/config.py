"""Configuration of the ``probabilistic_sampler`` processor."""

import math
from typing import Literal

from sextant._systems.collector.component import Config
from sextant._systems.collector.processors.probabilistic_sampler.thresholds import DIGITS, LEAST


class SamplerConfig(Config, frozen=True):
    """Sampler configuration. ``hash_seed`` and ``attribute_source`` apply only in the default ``hash_seed`` mode."""

    sampling_percentage: float = 0.0
    hash_seed: int = 0
    mode: Literal["", "hash_seed", "equalizing", "proportional"] = ""
    fail_closed: bool = True
    sampling_precision: int = 4
    attribute_source: Literal["", "traceID", "record"] = "traceID"
    from_attribute: str = ""
    sampling_priority: str = ""

    def __post_init__(self) -> None:
        percentage = self.sampling_percentage
        if not math.isfinite(percentage):
            raise ValueError(f"sampling rate is invalid: {percentage}%")
        if percentage < 0:
            raise ValueError(f"sampling rate is negative: {percentage:f}%")
        if 0 < percentage / 100 < LEAST:
            raise ValueError(f"sampling rate is too small: {percentage:g}%")
        if self.sampling_precision <= 0:
            raise ValueError(f"invalid sampling precision: {self.sampling_precision}")
        if self.sampling_precision > DIGITS:
            raise ValueError(f"sampling precision is too great, should be <= {DIGITS}: {self.sampling_precision}")
        if not 0 <= self.hash_seed < 1 << 32:
            raise ValueError(f"hash_seed must fit 32 bits: {self.hash_seed}")

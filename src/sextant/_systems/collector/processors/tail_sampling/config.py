"""Configuration of the ``tail_sampling`` processor."""

import logging
from typing import Literal

import msgspec

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.processors.tail_sampling.policies import PolicyReader
from sextant._systems.collector.processors.tail_sampling.policy_config import PolicyConfig

MAX_SHARDS = 256


class DecisionCache(Config, frozen=True):
    """Sizes of the decision caches, which outlive the buffered traces. 0 disables a cache."""

    sampled_cache_size: int = 0
    non_sampled_cache_size: int = 0


class TailSamplingConfig(Config, frozen=True):
    """Configuration of ``tail_sampling``: the policies, how long to wait for a trace, and how many to buffer."""

    decision_wait: Duration = Duration(30)
    decision_wait_after_root_received: Duration = Duration(0)
    num_traces: int = 50_000
    block_on_overflow: bool = False
    expected_new_traces_per_sec: int = 0
    decision_cache: DecisionCache = DecisionCache()
    sample_on_first_match: bool = False
    sampling_strategy: Literal["trace-complete", "span-ingest"] = "trace-complete"
    drop_pending_traces_on_shutdown: bool = False
    maximum_trace_size_bytes: int = 0
    num_shards: int = 1
    """Accepted but ignored: one loop handles all traces."""
    policies: list[PolicyConfig] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if self.num_shards > MAX_SHARDS:
            raise ValueError(f"num_shards ({self.num_shards}) must not exceed {MAX_SHARDS}")
        if self.num_traces < 1:
            raise ValueError(f"num_traces must be at least 1, found {self.num_traces}")
        policies = PolicyReader(
            SystemClock(), logging.getLogger("sextant.telemetry.processors.tail_sampling.config")
        ).read(self.policies)
        if self.sampling_strategy == "span-ingest":
            for policy in policies:
                if not policy.is_final:
                    raise ValueError(
                        f'sampling_strategy "span-ingest" requires all policies to be stateless, '
                        f'but policy "{policy.name}" is stateful'
                    )

"""Configuration of the ``memory_limiter`` processor."""

from sextant._systems.collector.component import Config, Duration


class MemoryLimiterConfig(Config, frozen=True):
    """Configuration of ``memory_limiter``.

    Limits in MiB take precedence over percentages of the machine's or cgroup's memory.
    """

    check_interval: Duration = Duration(0)
    min_gc_interval_when_soft_limited: Duration = Duration(10)
    min_gc_interval_when_hard_limited: Duration = Duration(0)
    max_gc_interval_when_soft_limited: Duration = Duration(30)
    max_gc_interval_when_hard_limited: Duration = Duration(30)
    limit_mib: int = 0
    spike_limit_mib: int = 0
    limit_percentage: int = 0
    spike_limit_percentage: int = 0

    def __post_init__(self) -> None:
        if problem := self._limits_problem() or self._pauses_problem():
            raise ValueError(problem)

    def _limits_problem(self) -> str:
        if self.check_interval <= 0:
            return "'check_interval' must be greater than zero"
        if not self.limit_mib and not self.limit_percentage:
            return "'limit_mib' or 'limit_percentage' must be greater than zero"
        if min(self.limit_mib, self.spike_limit_mib, self.limit_percentage, self.spike_limit_percentage) < 0:
            return "limits must not be negative"
        if max(self.limit_percentage, self.spike_limit_percentage) > 100:
            return (
                "'limit_percentage' and 'spike_limit_percentage' must be greater than zero and less than or equal to "
                "hundred"
            )
        if self.limit_mib and self.limit_mib <= self.spike_limit_mib:
            return "'spike_limit_mib' must be smaller than 'limit_mib'"
        if self.limit_percentage and self.limit_percentage <= self.spike_limit_percentage:
            return "'spike_limit_percentage' must be smaller than 'limit_percentage'"
        return ""

    def _pauses_problem(self) -> str:
        soft, hard = self.min_gc_interval_when_soft_limited, self.min_gc_interval_when_hard_limited
        max_soft, max_hard = self.max_gc_interval_when_soft_limited, self.max_gc_interval_when_hard_limited
        if soft < hard:
            return "'min_gc_interval_when_soft_limited' should be larger than 'min_gc_interval_when_hard_limited'"
        if max_soft < 0 or max_hard < 0:
            return "'max_gc_interval_when_soft_limited' and 'max_gc_interval_when_hard_limited' must be non-negative"
        if 0 < max_soft < soft or 0 < max_hard < hard:
            return "a 'max_gc_interval' should not be smaller than its 'min_gc_interval'"
        if 0 < max_soft < max_hard:
            return "'max_gc_interval_when_soft_limited' should not be smaller than 'max_gc_interval_when_hard_limited'"
        return ""

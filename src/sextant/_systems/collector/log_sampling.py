"""Sampling of the collector's own log, as zap does it, so that an error in every record does not flood the log."""

import logging
from dataclasses import dataclass
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.config import LogSampling

_MAX_COUNTERS: Final = 4096


@dataclass(slots=True)
class _Counter:
    reset_at: float
    count: int = 0


class LogSampler:
    """Counts the entries of each level and message, across components. Without a ``config`` it admits all."""

    def __init__(self, clock: Clock) -> None:
        self.config: LogSampling | None = LogSampling()
        self._now = clock.monotonic
        self._counters: dict[tuple[int, str], _Counter] = {}

    def admits(self, level: int, message: str) -> bool:
        """Count an entry, and return whether to write it."""
        config = self.config
        if config is None or not config.enabled:
            return True
        now, counter = self._now(), self._counters.get((level, message))
        if counter is None or counter.reset_at <= now:
            if len(self._counters) >= _MAX_COUNTERS:
                self._counters.clear()
            counter = self._counters[level, message] = _Counter(now + config.tick)
        counter.count += 1
        excess = counter.count - config.initial
        return excess <= 0 or (config.thereafter > 0 and excess % config.thereafter == 0)


class SampledLogger(logging.Logger):
    """Passes the entries that ``sampler`` admits to the logger ``name``. The others are never formatted.

    An entry's message is its format string, or the argument of a bare ``%s``.
    """

    def __init__(self, name: str, sampler: LogSampler) -> None:
        super().__init__(name)
        self.parent = logging.getLogger(name)
        # a change of level clears only the caches of registered loggers
        self.isEnabledFor = self.parent.isEnabledFor  # type: ignore[method-assign]
        self._admits = sampler.admits

    def _log(self, level: int, msg: object, args: Any, *details: Any, **named: Any) -> None:
        if self._admits(level, str(args if msg == "%s" else msg)):
            super()._log(level, msg, args, *details, **named)

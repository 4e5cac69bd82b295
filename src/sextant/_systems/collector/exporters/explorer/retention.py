"""Retention by time that a wrong clock does not cut short. It follows the rule of the metrics' blocks."""

from collections.abc import Mapping
from functools import partial
from sqlite3 import Connection
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._systems.collector.exporters.explorer.store import Database

_SECOND: Final = 10**9
_LONGEST_GAP: Final = 86_400 * _SECOND


class Retention:
    """Tells which records have expired. Times are Unix nanoseconds.

    A long gap without records may be a jump of the clock. It ages the records before it only if NTP confirms the
    clock, or if this process has seen that time pass.
    """

    def __init__(self, seconds: float, clock: Clock) -> None:
        self._period = round(seconds * _SECOND)
        self._longest_gap = min(_LONGEST_GAP, self._period // 2)
        self._clock = clock
        self._steady_since = self._now()
        """Since when the clock has been seen to run without a jump."""
        self._offset = self._steady_since - self._monotonic()

    def oldest_kept(self, database: Database, columns: Mapping[str, str]) -> int:
        """Return the time before which records have expired. ``columns`` has each table's indexed time column."""
        now = self._now()
        offset = now - self._monotonic()
        if abs(offset - self._offset) > max(self._longest_gap, _SECOND):
            self._steady_since = now
        self._offset = offset
        oldest = max(now - self._period, 0)
        if self._steady_since <= oldest or is_confirmed(now / _SECOND) or not database.path.exists():
            return oldest
        return database.read(partial(self._before_gaps, columns, oldest))

    def _before_gaps(self, columns: Mapping[str, str], oldest: int, connection: Connection) -> int:
        """Move ``oldest`` back by each long gap after it."""

        def times(function: str, comparison: str, bound: int) -> list[int]:
            queries = (
                f"SELECT {function}({column}) FROM {table} WHERE {column} {comparison} ?"
                for table, column in columns.items()
            )
            found = (connection.execute(query, (bound,)).fetchone()[0] for query in queries)
            return [time for time in found if time is not None]

        reached = self._steady_since
        while reached > oldest and (earlier := times("max", "<", reached)):
            if (gap := reached - max(earlier)) > self._longest_gap:
                oldest -= gap
                reached -= gap
            else:
                reached = min(times("min", ">=", reached - self._longest_gap))
        return max(oldest, 0)

    def _now(self) -> int:
        return round(self._clock.now() * _SECOND)

    def _monotonic(self) -> int:
        return round(self._clock.monotonic() * _SECOND)

"""Controller expectations: writes not yet seen in the cache, to avoid acting twice on stale data.

After creating three pods, a controller waits until its cache has shown three creations before it counts again.
Deletions are tracked by UID, because one deletion produces several events. Expectations expire after five minutes.
Upstream counterpart: ``pkg/controller/controller_utils.go``.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import Clock

EXPIRY_SECONDS = 300.0


@dataclass(slots=True)
class _Expected:
    set_at: float
    creations: int = 0
    deletions: set[str] = field(default_factory=set)


class Expectations:
    """Tracks the creations and deletions that a controller expects to see in its cache, per owner."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._expected: dict[str, _Expected] = {}

    def satisfied(self, key: str) -> bool:
        """Whether all creations and deletions expected for ``key`` were observed, or the expectations expired."""
        expected = self._expected.get(key)
        if expected is None or (expected.creations <= 0 and not expected.deletions):
            return True
        return self._clock.monotonic() - expected.set_at > EXPIRY_SECONDS

    def expect_creations(self, key: str, count: int) -> None:
        self._renewed(key).creations = count

    def expect_deletions(self, key: str, uids: Iterable[str]) -> None:
        self._renewed(key).deletions = set(uids)

    def creation_observed(self, key: str, count: int = 1) -> None:
        """Lower the number of expected creations by ``count``, because they were observed or have failed."""
        if expected := self._expected.get(key):
            expected.creations -= count

    def deletion_observed(self, key: str, uid: str) -> None:
        """Clear an expected deletion that was observed or has failed."""
        if expected := self._expected.get(key):
            expected.deletions.discard(uid)

    def forget(self, key: str) -> None:
        self._expected.pop(key, None)

    def _renewed(self, key: str) -> _Expected:
        """Return the expectations record of ``key``, starting a new one if the previous one is satisfied.

        An unsatisfied record is reused, because one sync may expect both creations and deletions.
        """
        if self.satisfied(key):
            self._expected[key] = _Expected(self._clock.monotonic())
        return self._expected[key]

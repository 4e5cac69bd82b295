"""HTTP/2 flood protection: token buckets for frames that well-behaved peers rarely send."""

from typing import Final

from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._shared.wire.http.h2.frames import ConnectionFailure, ErrorCode
from sextant._shared.wire.limits import H2Limits

IDLE_FRAMES_PER_ACT: Final = 4
UPDATES_PER_USE: Final = 16
"""The WINDOW_UPDATE frames allowed per frame sent, since a peer may consume it 1 KiB at a time."""
_MAX_SAVED_UPDATES: Final = 2**17


class FloodGuard:
    """The flood limits of one connection. Each method counts one event and raises when its limit is exceeded."""

    __slots__ = (
        "_idle",
        "_limits",
        "_ping_at",
        "_resets",
        "_settings",
        "_strikes",
        "_updates",
        "_uses_at_ping",
        "_uses_at_update",
    )

    def __init__(self, limits: H2Limits) -> None:
        self._limits = limits
        self._resets: TokenBucket | None = None
        self._idle: TokenBucket | None = None
        self._settings: TokenBucket | None = None
        self._ping_at = -1e9
        self._strikes = 0
        self._updates = 0
        self._uses_at_ping = 0
        self._uses_at_update = 0

    def reset(self, now: float) -> None:
        """Count a rapid reset: a new stream that the peer reset or caused us to reset."""
        limits = self._limits
        if self._resets is None:
            self._resets = TokenBucket(limits.reset_burst, limits.resets_per_second, now)
        if not self._resets.take(now):
            raise _calm("too many streams opened only to be reset", "rapid_reset")

    def idle_frame(self, now: float) -> None:
        """Count a frame that makes no progress, such as an empty or unknown one.

        Raises ConnectionFailure if they exceed the rate limit. Useful frames restore some of the allowance.
        """
        limits = self._limits
        if self._idle is None:
            self._idle = TokenBucket(limits.idle_frame_burst, limits.idle_frames_per_second, now)
        if not self._idle.take(now):
            raise _calm("too many frames that bring nothing forward", "idle_frames")

    def progressed(self) -> None:
        """Record a useful frame (request, response or data), which allows a few more frames without progress."""
        if self._idle is not None:
            self._idle.give(IDLE_FRAMES_PER_ACT)

    def settings(self, now: float) -> None:
        maximum = self._limits.settings_per_minute
        if self._settings is None:
            self._settings = TokenBucket(maximum, maximum / 60, now)
        if not self._settings.take(now):
            raise _calm("too many SETTINGS", "settings_flood")

    def window_update(self, now: float, uses: int, *, is_small: bool) -> None:
        """Count a received WINDOW_UPDATE against the flood limit.

        ``uses`` is the total number of frames sent to the peer. Each one earns the peer some free updates, but an
        update with a tiny increment (``is_small``) is never free.
        """
        if uses != self._uses_at_update:
            earned = (uses - self._uses_at_update) * UPDATES_PER_USE
            self._updates = min(self._updates + earned, _MAX_SAVED_UPDATES)
            self._uses_at_update = uses
        if self._updates and not is_small:
            self._updates -= 1
        else:
            self.idle_frame(now)

    def ping(self, now: float, *, is_busy: bool, uses: int) -> None:
        """Count a received PING, and raise ConnectionFailure if too many come sooner than the minimum interval.

        ``is_busy``, whether streams are open, selects the interval. ``uses`` is the total number of frames sent to the
        peer. A PING that follows new output is free, since it may be a bandwidth probe.
        """
        limits = self._limits
        least = limits.busy_ping_seconds if is_busy else limits.idle_ping_seconds
        if uses != self._uses_at_ping:
            self._uses_at_ping = uses
            self._strikes = 0
        elif now - self._ping_at < least:
            self._strikes += 1
            if self._strikes > limits.ping_strikes:
                raise _calm("too_many_pings", "ping_flood")  # the text that gRPC's clients know
        self._ping_at = now


def _calm(message: str, abuse: str) -> ConnectionFailure:
    return ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, message, abuse)

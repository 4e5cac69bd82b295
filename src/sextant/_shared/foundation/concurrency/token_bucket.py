"""The token bucket behind every rate limit. It reads no clock: callers pass the monotonic time."""


class TokenBucket:
    """Holds up to ``burst`` tokens, starts full, and refills at ``rate`` tokens per second."""

    __slots__ = ("_burst", "_rate", "_refilled_at", "_tokens")

    def __init__(self, burst: float, rate: float, now: float) -> None:
        self._burst = burst
        self._rate = rate
        self._refilled_at = now
        self._tokens = burst

    def take(self, now: float, cost: float = 1.0) -> bool:
        """Take ``cost`` tokens; False, and none is taken, if there are fewer."""
        self._refill(now)
        if self._tokens < cost:
            return False
        self._tokens -= cost
        return True

    def reserve(self, now: float) -> float:
        """Take a token, on credit if there is none, and return the seconds until it may be used."""
        self._refill(now)
        self._tokens -= 1.0
        return max(0.0, -self._tokens / self._rate)

    def give(self, tokens: float) -> None:
        """Give tokens back, up to the burst."""
        self._tokens = min(self._burst, self._tokens + tokens)

    def _refill(self, now: float) -> None:
        self.give((now - self._refilled_at) * self._rate)
        self._refilled_at = now

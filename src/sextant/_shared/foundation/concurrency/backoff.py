"""Exponential back-off with jitter."""

import random


class Backoff:
    """Exponential back-off: delays grow by ``factor`` from ``initial`` to ``maximum`` seconds, plus random jitter.

    Jitter adds up to the fraction ``jitter``, so a delay is never below the plain exponential value and never above
    ``maximum * (1 + jitter)``.
    """

    def __init__(
        self,
        initial: float = 1.0,
        maximum: float = 60.0,
        factor: float = 2.0,
        jitter: float = 0.1,
        rng: random.Random | None = None,
    ) -> None:
        if initial < 0 or maximum < initial or factor < 1 or jitter < 0:
            raise ValueError(
                f"backoff needs 0 <= initial <= maximum, factor >= 1 and jitter >= 0; "
                f"got initial={initial}, maximum={maximum}, factor={factor}, jitter={jitter}"
            )
        self._initial = initial
        self._maximum = maximum
        self._factor = factor
        self._jitter = jitter
        self._random = rng.random if rng else random.random  # seeding a generator costs more than a request's encoding
        self._current = initial
        self.attempts = 0

    def next(self) -> float:
        """Return the delay before the next attempt, in seconds."""
        delay = self._current
        self._current = min(self._maximum, self._current * self._factor)
        self.attempts += 1
        return delay * (1 + self._jitter * self._random())

    def reset(self) -> None:
        """Reset the delay to ``initial`` after a successful attempt."""
        self._current = self._initial
        self.attempts = 0

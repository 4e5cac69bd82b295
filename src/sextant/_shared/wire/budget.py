"""A server-wide memory limit for partially received requests."""

from collections.abc import Callable


class UploadBudget:
    """Evicts the oldest partial requests when they exceed ``max_bytes``, so slow senders cannot block others."""

    def __init__(self, max_bytes: int) -> None:
        self._free = max_bytes
        self._held: dict[object, tuple[int, Callable[[], None]]] = {}

    def hold(self, request: object, size: int, evict: Callable[[], None]) -> None:
        """Record that the partial request identified by ``request`` now buffers ``size`` bytes.

        If the budget is exceeded, the oldest other requests are evicted. ``evict`` is called if this request is evicted
        later, and must free its buffer.
        """
        before = self._held.get(request)
        self._free -= size - (before[0] if before else 0)
        self._held[request] = (size, evict)
        while self._free < 0 and len(self._held) > 1:
            oldest = next(other for other in self._held if other is not request)
            evict_oldest = self._held[oldest][1]
            self.release(oldest)
            evict_oldest()

    def release(self, request: object) -> None:
        """Record that ``request`` no longer holds any memory. Idempotent."""
        if request in self._held:
            self._free += self._held.pop(request)[0]

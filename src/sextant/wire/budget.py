"""A bound on unfinished requests over all connections of a server."""

from collections.abc import Callable


class UploadBudget:
    """When unfinished requests hold more than ``most_bytes`` the oldest give way, so slow senders cannot keep others out."""

    def __init__(self, most_bytes: int) -> None:
        self._free = most_bytes
        self._held: dict[object, tuple[int, Callable[[], None]]] = {}

    def hold(self, request: object, size: int, evict: Callable[[], None]) -> None:
        """Note that ``request`` holds ``size`` bytes now; ``evict`` must let go of them. No request evicts itself."""
        before = self._held.get(request)
        self._free -= size - (before[0] if before else 0)
        self._held[request] = (size, evict)
        while self._free < 0 and len(self._held) > 1:
            oldest = next(other for other in self._held if other is not request)
            evict_oldest = self._held[oldest][1]
            self.release(oldest)
            evict_oldest()

    def release(self, request: object) -> None:
        """Note that ``request`` holds nothing any more. Safe twice."""
        if request in self._held:
            self._free += self._held.pop(request)[0]

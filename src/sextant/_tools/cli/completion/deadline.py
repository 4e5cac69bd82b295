"""A time limit for work that cannot be cancelled, such as resolving a host name or reading from a stale mount."""

import threading
from collections.abc import Callable


def result_within[Result](seconds: float, work: Callable[[], Result]) -> Result | None:
    """Return the result of ``work``, or None if it raises or is late. Late work goes on until the process ends."""
    results: list[Result] = []
    thread = threading.Thread(target=lambda: results.append(work()), daemon=True)
    thread.start()
    thread.join(seconds)
    return results[0] if results else None

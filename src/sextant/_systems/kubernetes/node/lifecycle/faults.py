"""Distinguishing node faults from errors in a pod's own spec or image."""

from sextant._shared.cri.api import SHUTTING_DOWN
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.cri import CRIError

STUCK_SECONDS = 60.0
_NODE_CODES = frozenset({"INTERNAL", "UNKNOWN", "UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED"})


def is_shutdown(error: BaseException | None) -> bool:
    """Whether the runtime refused a start because the node is being stopped, which is nobody's fault."""
    return isinstance(error, CRIError) and error.code == "UNAVAILABLE" and str(error) == SHUTTING_DOWN


def is_node_fault(error: BaseException | None) -> bool:
    """Whether an error is a failure of the runtime or the machine, rather than a rejection of the pod's spec."""
    if isinstance(error, CRIError):
        return error.code in _NODE_CODES and not is_shutdown(error)
    return isinstance(error, OSError) and not isinstance(error, TransportError | TimeoutError)


class FaultStreak:
    """Tracks a pod's consecutive sync failures that were caused by the node."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since: float | None = None
        self._last = ""

    def note(self, error: BaseException | None) -> None:
        """Record a pod sync's error, or None for success. Anything but a node fault ends the streak of failures."""
        if error is None or not is_node_fault(error):
            self._since = None
            return
        self._last = one_sentence(error)
        if self._since is None:
            self._since = self._clock.monotonic()

    @property
    def problem(self) -> str:
        """The last node fault, if syncs have been failing for at least ``STUCK_SECONDS``; else ""."""
        is_stuck = self._since is not None and self._clock.monotonic() - self._since >= STUCK_SECONDS
        return self._last if is_stuck else ""

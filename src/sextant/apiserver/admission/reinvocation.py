"""Reinvocation of mutating webhooks and policies after a later mutation changed the object."""

from collections.abc import Hashable

from sextant.apiserver.admission.chain import AdmissionRequest
from sextant.apiserver.persistence.encoded import copy
from sextant.foundation.jsonio import JSONObject


class ReinvocationContext:
    """A plug-in's state between the first and the second admission pass of a request."""

    def __init__(self) -> None:
        self.asked: set[Hashable] = set()
        self.due: set[Hashable] = set()
        self._last: JSONObject | None = None

    @classmethod
    def of(cls, plugin: str, request: AdmissionRequest) -> "ReinvocationContext":
        """Return a plug-in's reinvocation state. Call it at the start of each pass."""
        found: ReinvocationContext = request.memory.setdefault(plugin, cls())
        if request.is_repeated and found._last != request.new:
            found.due |= found.asked
        return found

    def changed(self, request: AdmissionRequest) -> None:
        """Record a mutation, which marks everything invoked so far for reinvocation."""
        self.due |= self.asked
        self.asked.clear()
        request.wants_repetition = True

    def end(self, request: AdmissionRequest) -> None:
        self._last = None if request.new is None or not self.asked else copy(request.new)

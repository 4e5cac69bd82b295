"""Reinvocation of mutating webhooks and policies after a later mutation changed the object."""

from collections.abc import Hashable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy


class ReinvocationContext:
    """A plug-in's state between the first and the second admission pass of a request."""

    def __init__(self) -> None:
        self.asked: set[Hashable] = set()
        self.due: set[Hashable] = set()
        self._last: JSONObject | None = None

    @classmethod
    def of(cls, plugin: str, request: AdmissionRequest) -> ReinvocationContext:
        """Return the reinvocation state that the plug-in named ``plugin`` keeps for an admission request.

        Call it at the start of each pass: in the second pass it marks the webhooks or policies to call again if other
        plug-ins changed the object.
        """
        found: ReinvocationContext = request.memory.setdefault(plugin, cls())
        if request.is_repeated and found._last != request.new:
            found.due |= found.asked
        return found

    def changed(self, request: AdmissionRequest) -> None:
        """Record that a webhook or policy mutated the object, and request a second admission pass.

        The reinvocable webhooks or policies that ran before it are marked to run again.
        """
        self.due |= self.asked
        self.asked.clear()
        request.wants_repetition = True

    def end(self, request: AdmissionRequest) -> None:
        self._last = None if request.new is None or not self.asked else copy(request.new)

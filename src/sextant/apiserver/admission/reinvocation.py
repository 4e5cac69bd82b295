"""Who wants to see an object again that others changed after them."""

from collections.abc import Hashable

from sextant.apiserver.admission.chain import AdmissionRequest
from sextant.apiserver.persistence.encoded import copy
from sextant.foundation.jsonio import JSONObject


class Rounds:
    """What one plug-in remembers from the first round of a write to the second."""

    def __init__(self) -> None:
        self.asked: set[Hashable] = set()
        self.due: set[Hashable] = set()
        self._last: JSONObject | None = None

    @classmethod
    def of(cls, plugin: str, request: AdmissionRequest) -> "Rounds":
        """Return the rounds of a plug-in; call it first in each."""
        found: Rounds = request.memory.setdefault(plugin, cls())
        if request.is_repeated and found._last != request.new:
            found.due |= found.asked
        return found

    def changed(self, request: AdmissionRequest) -> None:
        """Everybody asked so far has not seen what the object is now."""
        self.due |= self.asked
        self.asked.clear()
        request.wants_repetition = True

    def end(self, request: AdmissionRequest) -> None:
        self._last = None if request.new is None or not self.asked else copy(request.new)

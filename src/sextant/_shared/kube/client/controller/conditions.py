"""The status conditions of a reconciled object."""

import warnings
from collections.abc import Callable
from copy import deepcopy

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339


class Conditions:
    """The status conditions of the object, as they will be written."""

    def __init__(self, present: list[JSONObject], generation: int, now: Callable[[], float]) -> None:
        self.items = deepcopy(present)
        self._generation = generation
        self._now = now

    def get(self, kind: str) -> JSONObject | None:
        return next((condition for condition in self.items if condition["type"] == kind), None)

    def set(self, kind: str, status: bool | str | None, reason: str, message: str = "") -> None:
        """Set a condition to True, False or Unknown (None). lastTransitionTime changes only if the status does.

        The status may also be spelt as in Kubernetes: "True", "False" or "Unknown".
        """
        text = "Unknown" if status is None else str(bool(status))
        if isinstance(status, str):
            if status.capitalize() in ("True", "False", "Unknown"):
                text = status.capitalize()
            else:
                warnings.warn(f"condition {kind}: {status!r} counts as {text}; want True, False or None", stacklevel=2)
        old = self.get(kind)
        is_same = old is not None and old["status"] == text
        fresh = {
            "type": kind,
            "status": text,
            "reason": reason,
            "message": message,
            "observedGeneration": self._generation,
            "lastTransitionTime": old["lastTransitionTime"] if old and is_same else rfc3339(self._now()),
        }
        self.items = [fresh if condition is old else condition for condition in self.items] + ([] if old else [fresh])

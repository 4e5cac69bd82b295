"""Shows in an object's conditions that one of its reconcile functions is failing.

The conditions are those that kstatus reads, and so Helm and Flux: ``Reconciling`` while the function is retried, and
``Stalled`` once it has given up. ``Ready`` is never True meanwhile.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Final, Self

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.conditions import Conditions
from sextant._shared.kube.client.controller.runner import TerminalError
from sextant._shared.kube.client.response_status import is_conflict

FAILED: Final = "ReconcileFailed"
GAVE_UP: Final = "TerminalError"
RECOVERED: Final = "Recovered"
_ROUTINE_CONFLICTS: Final = 5
_MAX_MESSAGE_LENGTH: Final = 1024


@dataclass(frozen=True, slots=True)
class Failure:
    """How a call has failed. A routine failure is a conflict that the next call is expected to get past."""

    reason: str
    message: str
    is_routine: bool = False

    @classmethod
    def of(cls, error: Exception, retries: int = 0) -> Self:
        if isinstance(error, TerminalError):
            return cls(GAVE_UP, str(error)[:_MAX_MESSAGE_LENGTH] or "the operator has given up")
        message = str(error) if isinstance(error, SextantError) else f"{type(error).__name__}: {error}"
        return cls(FAILED, message[:_MAX_MESSAGE_LENGTH], is_conflict(error) and retries < _ROUTINE_CONFLICTS)


@dataclass(slots=True)
class ObjectFailures:
    """The functions whose last call for one object has failed. One function's success does not hide another's."""

    by_function: dict[Hashable, Failure] = field(default_factory=dict)
    ready: JSONObject | None = None
    """The condition Ready=True that a failure has replaced, and which returns when nothing fails."""
    has_event: bool = False
    """Whether an event has told of one of the failures."""

    def has_verdict(self, wanted: list[JSONObject], generation: int) -> bool:
        """Whether ``generation`` counts as observed: nothing fails, or the status says what has failed.

        It does if every failing function has given up, or if the functions have set a condition to False themselves.
        """
        if all(failure.reason == GAVE_UP for failure in self.by_function.values()):
            return True
        own = (item for item in wanted if not _is_about_failure(item))
        current = (item for item in own if item.get("observedGeneration", generation) == generation)
        return any(item["status"] == "False" for item in current)

    def conditions(
        self, wanted: list[JSONObject], stored: list[JSONObject], generation: int, now: Callable[[], float]
    ) -> list[JSONObject]:
        """Return the conditions to write in place of ``stored``, given those that the functions want."""
        own = {item["type"]: item for item in wanted if not _is_about_failure(item)}
        # Built on the stored ones, so that a retry does not move a lastTransitionTime.
        shown = Conditions(stored, generation, now)
        failure = next((one for one in self.by_function.values() if not one.is_routine), None)
        if failure is None:
            if self.ready and "Ready" not in own:
                shown.set("Ready", True, self.ready["reason"], self.ready["message"])
                own["Ready"] = {**self.ready, "lastTransitionTime": (shown.get("Ready") or {})["lastTransitionTime"]}
            return list(own.values())
        if "Ready" in own:
            self.ready = own["Ready"] if own["Ready"]["status"] == "True" else None
        changed = {"Stalled" if failure.reason == GAVE_UP else "Reconciling": True}
        if self.ready or ("Ready" not in own and shown.get("Ready")):
            changed["Ready"] = False
        for kind, status in changed.items():
            shown.set(kind, status, failure.reason, failure.message)
        added = {item["type"]: dict(item) for item in shown.items if item["type"] in changed}
        if own and not any("observedGeneration" in item for item in own.values()):
            for item in added.values():
                del item["observedGeneration"]  # a definition that does not declare the field would refuse the status
        return list((own | added).values())


def _is_about_failure(condition: JSONObject) -> bool:
    return condition["type"] in ("Ready", "Reconciling", "Stalled") and condition.get("reason") in (FAILED, GAVE_UP)

"""Pure decision functions of the garbage collector, based on the state of an object's owners."""

from dataclasses import dataclass, field
from enum import Enum

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.controllers.garbage.graph import FOREGROUND, ORPHAN


class OwnerState(Enum):
    """The state of an owner, as it affects its dependents."""

    SOLID = "solid"
    ABSENT = "absent"
    # Exists, is being deleted in the foreground and waits for dependents that block it.
    WAITING = "waiting"


@dataclass(slots=True)
class CollectionDecision:
    """The decision for one object: owner references to ``drop``, and the deletion ``propagation`` ("" keeps it)."""

    drop: list[str] = field(default_factory=list)
    propagation: str = ""


def judge(
    references: list[JSONObject], states: dict[str, OwnerState], finalizers: list[str], *, has_dependents: bool
) -> CollectionDecision:
    """Decide whether to delete an object, or only to drop some of its owner ``references``.

    ``states`` are the owners' states by UID. The object's ``finalizers`` and ``has_dependents`` determine the
    propagation policy of a deletion.
    """
    if not references:
        return CollectionDecision()
    by_state: dict[OwnerState, list[str]] = {state: [] for state in OwnerState}
    for reference in references:
        by_state[states[reference["uid"]]].append(reference["uid"])
    if by_state[OwnerState.SOLID]:
        # One owner that stays is enough to stay; the others need not be remembered.
        return CollectionDecision(drop=by_state[OwnerState.ABSENT] + by_state[OwnerState.WAITING])
    if by_state[OwnerState.WAITING] and has_dependents:
        # The owner waits for this object, so this object must wait for its own dependents.
        return CollectionDecision(propagation="Foreground")
    if ORPHAN in finalizers:
        return CollectionDecision(propagation="Orphan")
    if FOREGROUND in finalizers:
        return CollectionDecision(propagation="Foreground")
    return CollectionDecision(propagation="Background")

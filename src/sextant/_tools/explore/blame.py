"""The controller's requests that led to a difference."""

from sextant._tools.explore.canonical import Names
from sextant._tools.explore.oracle import WRONGLY_DELETED, Difference
from sextant._tools.explore.records import Record, Write

_SHOWN_REQUESTS = 3


def harmful_writes(difference: Difference, run: Record, names: Names) -> list[Write]:
    """Return the writes that deleted, created or last changed the object. There are none if the harm is an omission."""
    uids = {uid for uid, lifetime in run.lifetimes.items() if str(names.of(lifetime)) == difference.subject}
    writes = [write for write in run.writes if write.uid in uids]
    if difference.symptom in {WRONGLY_DELETED, "missing"}:
        deletions = [write for write in writes if write.by_name.verb == "delete"]
        return ([write for write in deletions if write.is_after_fault] or deletions)[-_SHOWN_REQUESTS:]
    if difference.symptom in {"doubled", "leaked"}:
        alive = {obj["metadata"]["uid"] for obj in run.objects}
        return [write for write in writes if write.is_creation and write.uid in alive][-_SHOWN_REQUESTS:]
    return writes[-1:] if difference.symptom == "different" else []


def describe_write(write: Write) -> str:
    action = "Created" if write.is_creation else "Deleted" if write.by_name.verb == "delete" else "Last written"
    return f"{action} in step {write.step}{', after the fault,' if write.is_after_fault else ''} by: {write.request}"

"""The objects that controllers create in every namespace, and without which its pods cannot start."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import shorten

ROOT_CA = "kube-root-ca.crt"


def last_refusal(snapshot: Snapshot, missing: ObjectRef) -> JSONObject | None:
    """Return the event in which a controller reports that it may not create ``missing``. Only Sextant's record one."""
    stand_in = {
        "apiVersion": "v1",
        "kind": missing.kind,
        "metadata": {"namespace": missing.namespace, "name": missing.name},
    }
    events = snapshot.events(stand_in, "FailedCreate")
    return events[-1] if events else None


def explain_refusal(missing: ObjectRef, event: JSONObject) -> tuple[str, str]:
    """Return the cause and the next step for the event of ``last_refusal``."""
    reason = shorten(str(event.get("message", "")).split("is forbidden: ", 1)[-1], 400)
    cause = f"pods need the {missing.kind} {missing.name}, and the cluster may not create it: {reason}"
    return cause, f"Have that rule, policy or quota allow {missing.name}. The cluster then creates it."

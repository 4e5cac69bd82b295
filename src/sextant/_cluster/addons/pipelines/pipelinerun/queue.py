"""Concurrency groups: PipelineRuns that run one at a time, in the order of their creation.

Creation timestamps have whole seconds. So a run's position is the resource version that it had when the controller
first saw it, which its status keeps.
"""

from collections.abc import Iterable

from sextant._cluster.addons.pipelines.model.runs import is_done, owner_of
from sextant._shared.foundation.formats.jsonio import JSONObject

CONCURRENCY_GROUP = "sextant.dev/concurrency-group"
BY_GROUP = "concurrency-group"
_POSITION = "sextant.dev/queue-position"


def groups_of(run: JSONObject) -> list[str]:
    """Index function: the group whose turn a run holds or awaits. A nested run shares its owner's turn."""
    metadata = run["metadata"]
    group = (metadata.get("annotations") or {}).get(CONCURRENCY_GROUP)
    is_idle = is_done(run) or metadata.get("deletionTimestamp") or run["spec"].get("status") == "PipelineRunPending"
    return [f"{metadata['namespace']}/{group}"] if group and not is_idle and not owner_of(run) else []


def take_position(run: JSONObject) -> None:
    run["status"].setdefault("annotations", {}).setdefault(_POSITION, run["metadata"]["resourceVersion"])


def run_ahead(run: JSONObject, group: Iterable[JSONObject]) -> str:
    """Return the name of the run just ahead of this one among those of its ``group``; "" if it is the first.

    A run that has started is ahead whatever its position: it may have passed this one while that was pending.
    """
    own = _position(run)
    ahead = (one for one in group if _position(one) < own or "pipelineSpec" in one.get("status", {}))
    return max(((_position(one), one["metadata"]["name"]) for one in ahead), default=(0, ""))[1]


def _position(run: JSONObject) -> int:
    return int(run.get("status", {}).get("annotations", {}).get(_POSITION) or run["metadata"]["resourceVersion"])

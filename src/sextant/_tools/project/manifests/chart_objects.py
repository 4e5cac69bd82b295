"""An object of a rendered chart."""

from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.apply.manifests import Manifest
from sextant._shared.kube.kinds.helm_hooks import hook_events
from sextant._shared.kube.kinds.workloads.rollout import is_awaited


@dataclass(frozen=True, slots=True)
class ChartManifest(Manifest):
    """An object of a rendered chart.

    ``again`` is the object in a second rendering of the same files, so it differs only in what is random.
    """

    again: JSONObject


def is_deployment_hook(obj: JSONObject) -> bool:
    """Whether the object is a hook of an installation or of an upgrade."""
    return any(event.endswith(("-install", "-upgrade")) for event in hook_events(obj))


def is_installed(obj: JSONObject) -> bool:
    """Whether ``helm install`` would create the object."""
    events = hook_events(obj)
    return not events or any(event.endswith("-install") for event in events)


def is_hook_task(obj: JSONObject) -> bool:
    """Whether the object is such a hook that runs to an end, which the later objects of its chart wait for."""
    if obj["kind"] not in ("Job", "Pod") or not is_awaited(obj) or not is_deployment_hook(obj):
        return False
    return bool(obj["kind"] == "Job" or (obj.get("spec") or {}).get("restartPolicy") in ("Never", "OnFailure"))

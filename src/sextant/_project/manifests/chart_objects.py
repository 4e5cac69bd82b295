"""An object of a rendered chart."""

from dataclasses import dataclass

from sextant.api._helm_hooks import hook_events
from sextant.api._workloads.rollout import is_awaited
from sextant.client._apply.manifests import Manifest
from sextant.foundation.jsonio import JSONObject


@dataclass(frozen=True, slots=True)
class ChartManifest(Manifest):
    """``again`` is the object in a second rendering of the same files, so it differs only in what is random."""

    again: JSONObject


def is_install_hook(obj: JSONObject) -> bool:
    return not {"pre-install", "post-install"}.isdisjoint(hook_events(obj))


def is_hook_task(obj: JSONObject) -> bool:
    """Whether the object is an install hook that runs to an end, which the later objects of its chart wait for."""
    if obj["kind"] not in ("Job", "Pod") or not is_awaited(obj) or not is_install_hook(obj):
        return False
    return bool(obj["kind"] == "Job" or (obj.get("spec") or {}).get("restartPolicy") in ("Never", "OnFailure"))

"""What keeps a simulated pod off the host: its probes and hooks dial nothing, and its volumes are only checked."""

import math
from collections.abc import Mapping, Sequence
from typing import Any

from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.kubernetes.node.volumes.claims import bound_claim, claim_name
from sextant._systems.kubernetes.node.volumes.manager import PodVolume, VolumeManager
from sextant._systems.kubernetes.node.volumes.sources import Context, files_of
from sextant._tools.simulation.outcomes import PodRule, outcome_of

_HANDLERS = frozenset({"startupProbe", "livenessProbe", "readinessProbe", "lifecycle"})
_CONTAINER_LISTS = ("initContainers", "containers", "ephemeralContainers")


def isolated(pod: JSONObject, rules: Sequence[PodRule]) -> JSONObject:
    """Return the pod as its worker gets it: without probes, hooks, a user namespace and variables from files.

    A container that is ready late or never gets a probe that the simulated runtime answers.
    """
    spec = {key: value for key, value in pod["spec"].items() if key != "hostUsers"}
    for key in spec.keys() & _CONTAINER_LISTS:
        spec[key] = [_isolated_container(pod, container, rules) for container in spec[key]]
    return {**pod, "spec": spec}


def _isolated_container(pod: JSONObject, container: JSONObject, rules: Sequence[PodRule]) -> JSONObject:
    kept = {key: value for key, value in container.items() if key not in _HANDLERS}
    kept["env"] = [entry for entry in kept.get("env") or () if "fileKeyRef" not in (entry.get("valueFrom") or {})]
    try:
        outcome = outcome_of(pod, container["name"], rules)
    except ValueError:  # the kubelet reports it
        return kept
    once = {"periodSeconds": math.inf, "failureThreshold": 1}
    if not outcome.is_ready:
        kept["readinessProbe"] = {**once, "exec": {"command": ["false"]}}
    if outcome.hopeless_probe:
        kept["readinessProbe"] = {**once, **_failing_handler(container[outcome.hopeless_probe])}
    if outcome.ready_after:
        kept["startupProbe"] = {**once, "exec": {"command": ["true"]}, "initialDelaySeconds": outcome.ready_after}
    return kept


def _failing_handler(probe: JSONObject) -> JSONObject:
    """Keep a handler with an unknown port's name, which fails in the kubelet's own words before it dials."""
    return {key: probe[key] for key in ("httpGet", "tcpSocket") if key in probe} or {"exec": {"command": ["false"]}}


class SimulatedVolumes(VolumeManager):
    """A volume manager that requires the objects, keys and bound claims that a kubelet does, and sets nothing up."""

    async def _make_one(self, volume: Mapping[str, Any], context: Context) -> PodVolume:
        uid = context.pod["metadata"]["uid"]
        made = PodVolume(self.pod_dir(uid) / volume["name"])
        if name := claim_name(volume, context.pod):
            _, persistent = await bound_claim(volume, context, any_type=True)
            if "ReadWriteOncePod" in (persistent["spec"].get("accessModes") or ()):
                self._take_exclusively((context.namespace, name), uid)
            made.is_block = persistent["spec"].get("volumeMode") == "Block"
        elif not volume["name"].startswith("kube-api-access-"):  # no process would read the token
            await files_of(volume, context)
        return made

    async def release(self, pod: JSONMapping) -> None:
        self.mark_unused(pod["metadata"]["uid"])

    async def remove(self, uid: str) -> None:
        self.mark_unused(uid)
        if self.pod_dir(uid).exists():
            remove_tree(self.pod_dir(uid))

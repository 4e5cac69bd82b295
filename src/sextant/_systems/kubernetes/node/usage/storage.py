"""The storage of pods in the summary API: volumes, logs and ephemeral storage.

Upstream counterparts: kubelet's ``volume_stat_calculator`` and ``calcEphemeralStorage``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.trees import tree_usage
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.node.pod.spec import log_directory

FRESH_SECONDS = 60.0
WAIT_SECONDS = 3.0
_OF_FILE_SYSTEM = ("time", "availableBytes", "capacityBytes", "inodes", "inodesFree")


@dataclass(slots=True)
class _Measurement:
    volumes: list[JSONObject] = field(default_factory=list)
    expires: float = float("-inf")
    pending: asyncio.Future[None] | None = None


class VolumeStatsCache:
    """Each pod's VolumeStats. ``measure`` walks directories, so it is called at most once a minute for a pod's UID."""

    def __init__(self, measure: Callable[[str], Awaitable[list[JSONObject]]], host: Host) -> None:
        self._measure = measure
        self._host = host
        self._clock: Clock = host.clock
        self._pods: dict[str, _Measurement] = {}

    async def of(self, uids: Collection[str]) -> dict[str, list[JSONObject]]:
        """Return the VolumeStats of these pods. A slow measurement goes on, and its pod gets the previous values."""
        now = self._clock.monotonic()
        self._pods = {
            uid: last for uid, last in self._pods.items() if uid in uids or last.pending or now < last.expires
        }
        measurements = {uid: self._pods.setdefault(uid, _Measurement()) for uid in uids}
        started = []
        for uid, measurement in measurements.items():
            if measurement.pending is None and now >= measurement.expires:
                measurement.pending = asyncio.get_running_loop().create_future()
                started.append(measurement.pending)
                self._host.spawn(self._refresh(uid, measurement, measurement.pending), name=f"volume stats {uid}")
        if started:
            await asyncio.wait(started, timeout=WAIT_SECONDS)
        return {uid: measurement.volumes for uid, measurement in measurements.items()}

    async def _refresh(self, uid: str, measurement: _Measurement, done: asyncio.Future[None]) -> None:
        volumes = await self._measure(uid)
        measurement.volumes = [{"time": rfc3339(self._clock.now()), **volume} for volume in volumes]
        measurement.expires, measurement.pending = self._clock.monotonic() + FRESH_SECONDS, None
        done.set_result(None)


def add_storage(
    summary: JSONObject, pods: Mapping[str, JSONMapping], volumes: Mapping[str, list[JSONObject]], log_root: Path
) -> None:
    """Add each pod's volumes, logs and ephemeral storage to a summary. ``pods`` and ``volumes`` are keyed by UID."""
    file_system = {key: summary["node"]["fs"][key] for key in _OF_FILE_SYSTEM}
    for stats in summary["pods"]:
        uid = stats["podRef"]["uid"]
        if (pod := pods.get(uid)) is None:
            continue
        if volumes.get(uid):
            stats["volume"] = volumes[uid]
        ephemeral = {volume["name"] for volume in pod["spec"].get("volumes") or () if _is_ephemeral(volume)}
        parts = [volume for volume in volumes.get(uid, ()) if volume["name"] in ephemeral]
        for container in stats["containers"]:
            size, inodes = tree_usage(log_directory(pod, log_root) / container["name"])
            container["logs"] = {**file_system, "usedBytes": size, "inodesUsed": inodes}
            container["rootfs"] = file_system | container["rootfs"]
            parts += [container["logs"], container["rootfs"]]
        used = {key: sum(part.get(key, 0) for part in parts) for key in ("usedBytes", "inodesUsed")}
        stats["ephemeral-storage"] = file_system | used


def _is_ephemeral(volume: JSONMapping) -> bool:
    """Whether a volume counts as local ephemeral storage."""
    return "configMap" in volume or ("emptyDir" in volume and not (volume["emptyDir"] or {}).get("medium"))

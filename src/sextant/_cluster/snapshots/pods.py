"""Freezing and discarding the pods of this machine's nodes. No node has to be running."""

import contextlib
import os
import signal
import time
from collections.abc import Sequence

from sextant._cluster.capture.pods import Pod
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.processes import descendants
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._systems.kubernetes.node.volumes.layout import LOCAL
from sextant._systems.kubernetes.node.volumes.manager import unmount_below

KILL_SECONDS = 30.0


def discard(pods: Sequence[Pod]) -> None:
    """Kill pods of nodes that are not running, unmount their volumes, and delete the records of their sandboxes.

    At its next start the runtime removes the rest, as after a crash, and the agent starts those that the API has.
    """
    tree, clock = CgroupTree(), SystemClock()
    for group in (group for pod in pods if pod.monitors for group in pod.cgroups):
        if tree.version and tree.exists(group):
            tree.kill(group)
    deadline = clock.monotonic() + KILL_SECONDS
    while alive := descendants(pid for pod in pods for pid in pod.monitors):
        if clock.monotonic() > deadline:
            raise SnapshotError(f"process {alive[0]} of a pod has not ended {KILL_SECONDS:g} s after it was killed")
        for pid in alive:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.01)
    for pod in pods:
        for directory in (pod.directory / "volume-subpaths", pod.directory / "volumes" / LOCAL):
            unmount_below(directory)
        records = RecordStore(pod.node.runtime / "state" / "sandboxes", is_durable=False)
        for sandbox in pod.sandboxes:
            records.delete(sandbox["id"])

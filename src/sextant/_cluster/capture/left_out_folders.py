"""Naming the host folders and NFS exports that pods and Docker's containers may write to. No archive holds them."""

import posixpath
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import orjson

from sextant._cluster.capture.accepted_omissions import accepted_paths, is_within
from sextant._cluster.keys.encrypted_objects import decrypted
from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE, RECORD_LABEL, is_engine_pod, record_in
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._systems.etcd.engine import KeyValue

_RECORD_KEYS = f"/registry/secrets/{ENGINE_NAMESPACE}/".encode()
_WITH_PODS = ("cronjobs", "daemonsets", "deployments", "jobs", "pods", "statefulsets")
WRITER_KEYS = (_RECORD_KEYS, *(f"/registry/{plural}/".encode() for plural in _WITH_PODS))
"""The prefixes of the objects that may mount something. A workload has its data also while it has no pod."""
_OF_THE_NODE = (
    *("/dev", "/proc", "/sys", "/run", "/var/run", "/lib/modules", "/etc/cni", "/opt/cni"),
    *("/var/log/pods", "/var/log/containers"),
    *(
        f"/var/lib/kubelet/{name}"
        for name in ("device-plugins", "plugins", "plugins_registry", "pod-resources", "pods")
    ),
)
_PARENTS_OF_THE_NODES = ("/var/log", "/var/lib/kubelet")
"""Agents mount these for the node's files in them. Another folder below them may hold data."""
_REMOVABLE_DISKS = ("/run/media",)
_SPECIAL_FILES = ("Socket", "CharDevice", "BlockDevice")


class _Use(NamedTuple):
    place: str
    """A path of a node, or ``SERVER:/PATH``."""
    writer: str


def left_out_folders(layout: Layout, stored: list[KeyValue], own_paths: Iterable[str]) -> list[str]:
    """Describe each place that one of the ``stored`` objects mounts writably, and that may hold data.

    The ``own_paths`` of the data directory do not count: they are saved, or Sextant makes them again.
    """
    writers: dict[str, str] = {}
    for pair in sorted(stored, key=lambda pair: pair.key):
        for use in _uses(layout, pair):
            writers.setdefault(posixpath.normpath(use.place), use.writer)
    skipped = [str(root / name) for name in own_paths for root in (layout.root, layout.root.resolve())]
    skipped += accepted_paths(layout) if writers else ()
    places = (place for place in sorted(writers) if not is_within(place, skipped) and _may_hold_data(place))
    return [f"{place!r} of {writers[place]}" for place in places]


def _uses(layout: Layout, pair: KeyValue) -> Iterator[_Use]:
    try:
        obj = orjson.loads(decrypted(layout, pair))
    except orjson.JSONDecodeError:  # its key is missing, which is reported as such
        return
    if pair.key.startswith(_RECORD_KEYS):
        yield from _uses_of_engine(obj)
    elif not is_engine_pod(obj):  # it has only some of its container's mounts
        kind = pair.key.split(b"/")[2].decode().removesuffix("s")
        writer = f"the {kind} {meta.namespace(obj)}/{meta.name(obj)}"
        yield from (_Use(place, writer) for place in _written_places((pod_template(obj) or obj).get("spec") or {}))


def _uses_of_engine(secret: JSONObject) -> Iterator[_Use]:
    kind, record = meta.labels(secret).get(RECORD_LABEL), record_in(secret)
    if kind == "container":
        for mount in record.get("mounts") or ():
            if mount.get("Type") == "bind" and mount.get("RW"):
                yield _Use(mount["Source"], f"the container {record['name']}")
    elif kind == "volume":
        options = record.get("options") or {}
        flags = set(options.get("o", "").split(","))
        if flags & {"bind", "rbind"} and "ro" not in flags:
            yield _Use(options["device"], f"the volume {record['name']}")


def _written_places(pod: JSONObject) -> Iterator[str]:
    volumes = {volume["name"]: volume for volume in pod.get("volumes") or ()}
    containers = (*(pod.get("initContainers") or ()), *(pod.get("containers") or ()))
    for mount in (mount for container in containers for mount in container.get("volumeMounts") or ()):
        volume = {} if mount.get("readOnly") else volumes.get(mount["name"], {})
        if (folder := volume.get("hostPath")) and folder.get("type") not in _SPECIAL_FILES:
            yield posixpath.join(folder["path"], mount.get("subPath", ""))
        elif (export := volume.get("nfs")) and not export.get("readOnly"):
            yield f"{export['server']}:{export['path']}"


def _may_hold_data(place: str) -> bool:
    if place in _PARENTS_OF_THE_NODES or (is_within(place, _OF_THE_NODE) and not is_within(place, _REMOVABLE_DISKS)):
        return False
    try:
        mode = Path(place).stat().st_mode
    except OSError:  # it may be on another machine, or closed to this user
        return True
    return stat.S_ISDIR(mode) or stat.S_ISREG(mode)

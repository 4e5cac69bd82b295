"""The volumes of pods with local containers: plain directories of the user, inside the cluster's directory."""

import asyncio
import shutil
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.kubernetes.node.pod.environment import expand
from sextant._systems.kubernetes.node.volumes.atomic_writer import PayloadFile, write_payload
from sextant._systems.kubernetes.node.volumes.manager import PodVolume
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumeSourceError, files_of
from sextant._tools.simulation.isolation import SimulatedVolumes
from sextant._tools.simulation.local.policy import Warn

_FROM_OBJECTS = frozenset({"configMap", "secret", "downwardAPI", "projected"})


class Mount(NamedTuple):
    target: Path
    source: Path
    is_read_only: bool
    is_from_objects: bool


class LocalVolumes(SimulatedVolumes):
    """Writes the volumes of the pods for which ``is_local`` holds. Their files are never executable."""

    def __init__(self, root: Path, is_local: Callable[[JSONMapping], bool]) -> None:
        super().__init__(root)
        self._is_local = is_local
        self._writing = asyncio.Lock()  # so that an older version does not overtake a newer one

    async def _make_one(self, volume: Mapping[str, Any], context: Context) -> PodVolume:
        if not self._is_local(context.pod):
            return await super()._make_one(volume, context)
        directory = _directory(self.pod_dir(context.pod["metadata"]["uid"]), volume["name"])
        if "emptyDir" in volume:
            directory.mkdir(parents=True, exist_ok=True)
            return PodVolume(directory)
        if _FROM_OBJECTS.isdisjoint(volume):
            return await super()._make_one(volume, context)
        async with self._writing:
            files = await files_of(volume, context) or {}
            ours = {path: PayloadFile(file.data, file.mode & 0o666 | 0o400) for path, file in files.items()}
            write_payload(directory, ours)
        return PodVolume(directory)


def container_mounts(
    pod: JSONMapping, container: JSONMapping, env: Mapping[str, str], directory: Path, warn: Warn
) -> Iterator[Mount]:
    """Yield a container's mounts. ``directory`` is the container's own, directly inside the pod's."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or ()}
    for index, wanted in enumerate(container.get("volumeMounts") or ()):
        name = wanted["name"]
        kind = next((key for key in volumes[name] if key != "name"), "emptyDir")
        if kind in {"persistentVolumeClaim", "ephemeral"}:
            warn(f"its volume {name} starts empty, and lasts only as long as the pod")
        elif kind not in {"emptyDir", *_FROM_OBJECTS}:
            warn(f"its {kind} volume {name} is not mounted")
            continue
        volume, is_from_objects = _directory(directory.parent, name).resolve(), kind in _FROM_OBJECTS
        sub_path = wanted.get("subPath") or expand(wanted.get("subPathExpr") or "", env)
        source = (volume / sub_path).resolve()
        if not source.is_relative_to(volume):
            raise VolumeSourceError(f"the subPath {sub_path!r} leads out of the volume {name}")
        if is_from_objects and source != volume:
            source = _snapshot(source, directory / f"subpath-{index}")
        if not source.exists():
            source.mkdir(parents=True)
        is_read_only = is_from_objects or bool(wanted.get("readOnly"))
        yield Mount(Path("/", wanted["mountPath"].lstrip("/")), source, is_read_only, is_from_objects)


def _directory(pod_directory: Path, volume: str) -> Path:
    return pod_directory / "volumes" / volume


def _snapshot(source: Path, copy: Path) -> Path:
    """Copy a subPath, which as in Kubernetes gets no updates."""
    if source.is_dir():
        shutil.copytree(source, copy)
    elif source.exists():
        shutil.copy(source, copy)
    return copy

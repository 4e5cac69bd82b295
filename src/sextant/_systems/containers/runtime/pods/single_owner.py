"""Keeps two owners from running one Compose service on the same data.

A project's services can be run by three owners: Kubernetes workloads, the containers of ``sextant compose``, and those
of Docker's Compose. Each command takes a project over from the others, but a restore, a restart policy or Docker's own
client starts containers without any such command. All of them pass ``ContainerService.create``, so the rule is here.

A container holds its writable volumes and folders from its creation to its exit. A new container is refused if a rival
holds one of its own. Places are compared by file system and path within it, so a link, a second mount or a moved
folder hides nothing. Replicas, one-off containers and different services share volumes freely.
"""

import asyncio
import os
from collections.abc import Iterable, Mapping
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, NamedTuple

import msgspec

from sextant._shared.cri.annotations import NEEDS_HOOKS
from sextant._shared.foundation.files.mountinfo import mount_of, parse_mounts
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.pods.state import CREATED, READY, RUNNING, Container, Sandbox, State

SERVICE_COPY = "serviceCopy.v1"
"""The key in a container's config under which Docker's engine stores a ``ServiceCopy``, or None. No pod can set it."""
HELD_PLACES = "heldPlaces.v1"
"""The key in a container's config for the places of its writable mounts, as they were at its creation."""
PROJECT_LABEL = "sextant.dev/project"
SERVICE_LABEL = "app.kubernetes.io/name"
ONE_OFF_LABEL = "sextant.dev/one-off"
_FILES_OF_THE_POD = ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/dev", "/proc", "/sys")


class RivalCopyError(FailedPreconditionError):
    """Another owner's copy of a service runs on the same data."""


class ServiceCopy(msgspec.Struct, frozen=True, rename="camel"):
    """A container as one copy of a service.

    ``project_names`` has Compose's name for its project, and that of Sextant's record. ``home`` is ``NAMESPACE/NAME``
    of that record, which Docker's Compose lacks. ``number`` is a container's replica number, and 0 for a workload's
    pod. ``description`` and ``remedy`` go into the refusal of a rival.
    """

    service: str
    project_names: frozenset[str]
    home: str
    number: int
    description: str
    remedy: str
    folder_name: str = ""
    """The name of a container's project folder. Workloads are labelled with it, also if the Compose file has a name."""

    @property
    def is_workload(self) -> bool:
        return self.number == 0


class Place(NamedTuple):
    """A file or folder, by the device of its file system and its path within that."""

    device: str
    path: str

    def contains(self, other: Place) -> bool:
        return self.device == other.device and PurePosixPath(other.path).is_relative_to(self.path)

    def overlaps(self, other: Place) -> bool:
        return self.contains(other) or other.contains(self)


def are_rivals(new: ServiceCopy, other: ServiceCopy, *, has_moved: bool) -> bool:
    """Whether two copies must not share data. ``has_moved`` says that the data has moved since ``other`` started.

    Two projects in one folder, as with ``compose -p`` or ``dev -n``, are the user's own choice. A folder that was
    renamed under a running project only looks like a new project.
    """
    if new.service != other.service:
        return False
    if new.is_workload and other.is_workload and new.home == other.home:
        return False
    is_namesake = not new.project_names.isdisjoint(other.project_names)
    if new.is_workload != other.is_workload:
        workload, container = (new, other) if new.is_workload else (other, new)
        may_be_namesake = not container.home and container.folder_name in workload.project_names
        return is_namesake or may_be_namesake or has_moved
    have_different_homes = bool(new.home and other.home) and new.home != other.home
    if is_namesake and not have_different_homes:
        return new.number == other.number
    return has_moved


async def claim_places(state: State, container: Container, spec: Mapping[str, Any]) -> None:
    """Record the writable places of a new container's OCI ``spec`` in its config, if it is a copy of a service.

    Raises:
        FailedPreconditionError: a rival holds one of them.

    """
    new = _copy_of(container, state.sandbox(container.sandbox_id))
    if new is None:
        return
    places = await asyncio.to_thread(_writable_places, spec["mounts"])
    if not places:
        return
    # No await follows, so of two rivals that are created together, the second sees the first one's places.
    for other in state.containers.values():
        sandbox = state.sandboxes.get(other.sandbox_id)
        if sandbox is not None and sandbox.id != container.sandbox_id and _is_live(other, sandbox):
            _require_no_rivalry(new, places, other, sandbox)
    container.config[HELD_PLACES] = [list(place) for place in places.values()]


def _is_live(container: Container, sandbox: Sandbox) -> bool:
    return container.state == RUNNING or (container.state == CREATED and sandbox.state == READY)


def _require_no_rivalry(new: ServiceCopy, places: Mapping[str, Place], other: Container, sandbox: Sandbox) -> None:
    copy = _copy_of(other, sandbox)
    if copy is None or not are_rivals(new, copy, has_moved=True):
        return
    recorded = [Place(*entry) for entry in other.config.get(HELD_PLACES, ())]
    held = mounted_places(other) or recorded
    for destination, place in places.items():
        if not _overlaps_any(place, held):
            continue
        has_moved = bool(recorded) and not _overlaps_any(place, recorded)
        if are_rivals(new, copy, has_moved=has_moved):
            raise RivalCopyError(
                f"another copy of service {new.service} runs on the data in {destination}: {copy.description}. "
                f"Two copies could destroy that data, so stop the other one first: {copy.remedy}"
            )


def _overlaps_any(place: Place, others: Iterable[Place]) -> bool:
    return any(map(place.overlaps, others))


def _is_of_engine(sandbox: Sandbox) -> bool:
    return NEEDS_HOOKS in (sandbox.config.get("annotations") or ())


def _copy_of(container: Container, sandbox: Sandbox) -> ServiceCopy | None:
    """Return which copy of a service a container is, or None if it belongs to no project or is a one-off."""
    if _is_of_engine(sandbox):
        return msgspec.convert(container.config.get(SERVICE_COPY), ServiceCopy | None)
    labels = sandbox.config.get("labels") or {}
    if PROJECT_LABEL not in labels or SERVICE_LABEL not in labels or ONE_OFF_LABEL in labels:
        return None
    project, namespace = labels[PROJECT_LABEL], sandbox.metadata.get("namespace", "")
    return ServiceCopy(
        service=labels[SERVICE_LABEL],
        project_names=frozenset([project]),
        home=f"{namespace}/{project}",
        number=0,
        description=f"the pod {sandbox.metadata.get('name')} of the project {project}, in the namespace {namespace}",
        remedy="'sextant compose down' in that project's folder removes its workloads, and keeps their volumes",
    )


def _writable_places(mounts: Iterable[Mapping[str, Any]]) -> dict[str, Place]:
    """Return the places of the writable bind mounts of an OCI spec, by their destinations. This blocks."""
    places = {}
    for mount in filter(_may_hold_data, mounts):
        if place := place_of(Path(mount["source"])):
            places[mount["destination"]] = place
    return places


def place_of(path: Path) -> Place | None:
    """Return the place of a file or folder, or None for anything else. This blocks."""
    source = Path(os.path.realpath(path))
    holder = mount_of(source) if source.is_dir() or source.is_file() else None
    if holder is None:
        return None
    inner = holder.root / source.relative_to(holder.point)
    return Place(holder.device, os.fsencode(inner).decode(errors="replace"))


def _may_hold_data(mount: Mapping[str, Any]) -> bool:
    options = set(mount.get("options") or ())
    is_writable_bind = "ro" not in options and not options.isdisjoint(("bind", "rbind"))
    return is_writable_bind and not _is_file_of_the_pod(PurePosixPath(mount["destination"]))


def _is_file_of_the_pod(destination: PurePath) -> bool:
    return any(map(destination.is_relative_to, _FILES_OF_THE_POD))


def mounted_places(container: Container, *, with_read_only: bool = False) -> list[Place]:
    """Return the places that a container's process can write now, or also read. Without a process it has none."""
    if not container.pid:
        return []
    try:
        table = Path(f"/proc/{container.pid}/mountinfo").read_text(errors="replace")
    except OSError:  # it has just ended, and its recorded places count until its exit is noted
        return []
    mounts = (mount for mount in parse_mounts(table) if with_read_only or "rw" in mount.options)
    return [Place(mount.device, str(mount.root)) for mount in mounts if not _is_file_of_the_pod(mount.point)]

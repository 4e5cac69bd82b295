"""The runtime's sandbox and container state, in memory and on disk."""

import asyncio
import dataclasses
import errno
import hashlib
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.records import from_record
from sextant._systems.containers.runtime.errors import AlreadyExistsError, NotFoundError
from sextant._systems.containers.runtime.image.snapshots import KEPT_PREFIX
from sextant._systems.containers.runtime.pods.events import EventHub
from sextant._systems.containers.runtime.system.records import RecordStore

logger = logging.getLogger("sextant.runtime.state")

READY, NOT_READY = "SANDBOX_READY", "SANDBOX_NOTREADY"
CREATED, RUNNING, EXITED, UNKNOWN = "CONTAINER_CREATED", "CONTAINER_RUNNING", "CONTAINER_EXITED", "CONTAINER_UNKNOWN"
PINNED_LAYER = "pinnedLayer"
"""The key under which a hook names an existing snapshot in a container's config. No pod can set it."""


@dataclass(slots=True)
class Sandbox:
    """A pod sandbox: pinned namespaces, a monitor and, unless it uses the host's network, an address."""

    id: str
    config: dict[str, Any]
    created_at: int
    handler: str = ""
    state: str = NOT_READY
    address: str = ""
    namespaces: dict[str, str] = field(default_factory=dict)
    monitor_pid: int = 0
    runtime: str = "runc"
    """The runtime that ``handler`` resolved to when the sandbox was created."""

    @property
    def metadata(self) -> dict[str, Any]:
        return self.config.get("metadata") or {}

    @property
    def cgroup_parent(self) -> str:
        return str((self.config.get("linux") or {}).get("cgroupParent") or "")


@dataclass(slots=True)
class Container:
    """The runtime's record of a container and its process. Times are Unix nanoseconds, or 0 if not reached yet."""

    id: str
    sandbox_id: str
    config: dict[str, Any]
    image_id: str
    created_at: int
    state: str = CREATED
    started_at: int = 0
    finished_at: int = 0
    exit_code: int = 0
    reason: str = ""
    message: str = ""
    pid: int = 0
    log_path: str = ""
    cgroups_path: str = ""
    stop_signal: str = ""
    is_started: bool = field(default=False, kw_only=True)
    """Whether the OCI runtime confirmed the start. A crash can leave a running record without that confirmation."""
    user: dict[str, Any] = field(default_factory=dict)
    exited: asyncio.Event = field(default_factory=asyncio.Event, compare=False)

    @property
    def metadata(self) -> dict[str, Any]:
        return self.config.get("metadata") or {}

    @property
    def snapshot_key(self) -> str:
        """The key of its writable layer."""
        if PINNED_LAYER in self.config:
            return str(self.config[PINNED_LAYER])
        name = (self.config.get("annotations") or {}).get(KEPT_LAYER)
        return KEPT_PREFIX + hashlib.sha256(name.encode()).hexdigest() if name else self.id


def _record(item: Sandbox | Container) -> dict[str, Any]:
    names = [entry.name for entry in dataclasses.fields(item) if entry.name != "exited"]
    return {name: getattr(item, name) for name in names}


class State:
    """The store of all sandbox and container records. Lookups accept any unambiguous id prefix."""

    def __init__(self, root: Path) -> None:
        self.sandbox_directory = root / "sandboxes"
        self.container_directory = root / "containers"
        for directory in (self.sandbox_directory, self.container_directory):
            directory.mkdir(parents=True, exist_ok=True, mode=0o711)
        self._sandbox_records = RecordStore(root / "state" / "sandboxes", is_durable=False)
        self._container_records = RecordStore(root / "state" / "containers", is_durable=False)
        self.sandboxes = {key: from_record(Sandbox, document) for key, document in self._sandbox_records.load()}
        self.containers = {key: from_record(Container, document) for key, document in self._container_records.load()}
        self.has_lost_records = bool(presence.glob(root / "state", "*/*.damaged"))
        """Whether some could not be read, as after a power loss."""
        self.events = EventHub()
        for container in self.containers.values():
            if container.state == EXITED:
                container.exited.set()

    def directory(self, item: Sandbox | Container) -> Path:
        return (self.sandbox_directory if isinstance(item, Sandbox) else self.container_directory) / item.id

    def save(self, item: Sandbox | Container) -> None:
        """Persist a record.

        A full disk fails only new records, so that existing pods can still be stopped to free space.
        """
        is_new = item.id not in self.sandboxes and item.id not in self.containers
        records = self._sandbox_records if isinstance(item, Sandbox) else self._container_records
        try:
            records.put(item.id, _record(item))
        except OSError as error:
            if is_new or error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            logger.warning("the record of %s is out of date: %s", item.id, error)
        if isinstance(item, Sandbox):
            self.sandboxes[item.id] = item
        else:
            self.containers[item.id] = item

    def discard_debris(self) -> None:
        """Delete the half-written and damaged records of an earlier boot."""
        self._sandbox_records.discard_debris()
        self._container_records.discard_debris()

    def forget(self, item: Sandbox | Container) -> None:
        if isinstance(item, Sandbox):
            self.sandboxes.pop(item.id, None)
            self._sandbox_records.delete(item.id)
        else:
            self.containers.pop(item.id, None)
            self._container_records.delete(item.id)

    def find_sandbox(self, key: str) -> Sandbox | None:
        return _find(self.sandboxes, key)

    def find_container(self, key: str) -> Container | None:
        return _find(self.containers, key)

    def sandbox(self, key: str) -> Sandbox:
        found = self.find_sandbox(key)
        if found is None:
            raise NotFoundError(f"an error occurred when try to find sandbox {key!r}: not found")
        return found

    def container(self, key: str) -> Container:
        found = self.find_container(key)
        if found is None:
            raise NotFoundError(f"an error occurred when try to find container {key!r}: not found")
        return found

    def containers_of(self, sandbox_id: str) -> list[Container]:
        return [container for container in list(self.containers.values()) if container.sandbox_id == sandbox_id]

    def sharing_layer(self, container: Container) -> list[Container]:
        """Return the other containers that have the same writable layer."""
        if (key := container.snapshot_key) == container.id:
            return []
        return [
            other for other in list(self.containers.values()) if other is not container and other.snapshot_key == key
        ]

    def require_free_name(self, metadata: Mapping[str, Any], sandbox_id: str = "") -> None:
        """Reject a duplicate name: a sandbox, or a container of ``sandbox_id``, with the same metadata."""
        peers: list[Sandbox] | list[Container]
        peers = self.containers_of(sandbox_id) if sandbox_id else list(self.sandboxes.values())
        for peer in peers:
            if _name(peer.metadata) == _name(metadata):
                raise AlreadyExistsError(f"failed to reserve name {_name(metadata)!r}: it is reserved for {peer.id!r}")

    def publish(self, kind: str, item: Sandbox | Container, now: int) -> None:
        self.events.publish({"containerEventType": kind, "containerId": item.id, "createdAt": now}, item)


def _name(metadata: Mapping[str, Any]) -> str:
    parts = (metadata.get(key) or "" for key in ("name", "namespace", "uid"))
    return "_".join([*map(str, parts), str(metadata.get("attempt") or 0)])


def _find[T](items: Mapping[str, T], key: str) -> T | None:
    if key in items:
        return items[key]
    matches = [item for name, item in items.items() if name.startswith(key)] if len(key) >= 4 else []
    return matches[0] if len(matches) == 1 else None

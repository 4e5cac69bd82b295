"""The volumes by name, and the containers that use each.

A volume's record is written after its claim, and deleted after it. So a crash leaves either an empty claim without a
record or a record without a claim, and ``load`` removes both.
"""

import asyncio
import logging
import secrets
import stat
from pathlib import Path

from sextant._docker.daemon import Daemon
from sextant._docker.errors import ConflictError, NotFoundError
from sextant._docker.filters import Filters
from sextant._docker.objects import Records
from sextant._docker.times import SECOND, format_time
from sextant._docker.volumes.claims import Claims, new_claim_name
from sextant._docker.volumes.volume import ANONYMOUS_LABEL, DRIVER, Volume, validate, validate_driver
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.trees import walk
from sextant.runtime.system.keyed_lock import KeyedLocks

logger = logging.getLogger("sextant.docker")


class Catalog:
    """Creates, finds and removes volumes. One that a container uses, running or not, cannot be removed."""

    def __init__(self, daemon: Daemon, tmpfs_directory: Path) -> None:
        self._daemon = daemon
        self._tmpfs_directory = tmpfs_directory
        self._records = Records(daemon.client, "volume", Volume)
        self._claims = Claims(daemon)
        self.locks = KeyedLocks()
        self.volumes: dict[str, Volume] = {}
        self.users: dict[str, set[str]] = {}
        """The IDs of containers, by the volume's name."""

    async def load(self) -> None:
        claims = await self._claims.names()
        for volume in await self._records.load():
            if volume.claim and volume.claim not in claims:
                logger.warning("the volume %s is gone, as its claim has been deleted", volume.name)
                await self._records.delete(volume.name)
            else:
                self.volumes[volume.name] = volume
        for claim in claims - {volume.claim for volume in self.volumes.values()}:
            if await asyncio.to_thread(_is_unused, self._claims.directory(claim)):
                await self._claims.delete(claim)

    def get(self, name: str) -> Volume:
        if name not in self.volumes:
            raise NotFoundError(f"get {name}: no such volume")
        return self.volumes[name]

    def directory(self, volume: Volume) -> Path:
        """Return where the volume's files are. A tmpfs is there only while a container runs with it."""
        if volume.claim:
            return self._claims.directory(volume.claim)
        return self._tmpfs_directory / volume.name if volume.is_tmpfs else Path(volume.option("device"))

    def describe(self, volume: Volume) -> JSONObject:
        return {
            "CreatedAt": format_time(volume.created_at // SECOND * SECOND),
            "Driver": DRIVER,
            "Labels": volume.labels,
            "Mountpoint": str(self.directory(volume)),
            "Name": volume.name,
            "Options": volume.options,
            "Scope": "local",
        }

    def select(self, filters: Filters) -> list[Volume]:
        is_dangling = filters.boolean("dangling")
        return [
            volume
            for name, volume in sorted(self.volumes.items())
            if filters.matches_pattern("name", name)
            and filters.matches_exactly("driver", DRIVER)
            and filters.matches_labels(volume.labels or {})
            and is_dangling in (None, not self.users.get(name))
        ]

    async def create(
        self, name: str, driver: str, labels: dict[str, str] | None, options: dict[str, str] | None, user: str = ""
    ) -> Volume:
        """Return the volume ``name``, which is created unless it exists. The container ``user`` then uses it."""
        if not name:
            name = secrets.token_hex(32)
            labels = (labels or {}) | {ANONYMOUS_LABEL: ""}
        validate_driver(name, driver)
        async with self.locks.hold(name):
            if name not in self.volumes:
                await self._add(Volume(name, self._daemon.now(), labels, options))
            if user:
                self.users.setdefault(name, set()).add(user)
            return self.volumes[name]

    async def _add(self, volume: Volume) -> None:
        validate(volume)
        try:
            if not volume.options:
                volume.claim = new_claim_name(volume.name)
                await self._claims.create(volume.claim, volume.name)
            await self._records.save(volume.name, volume)
        except Exception:
            await self._delete(volume)
            raise
        self.volumes[volume.name] = volume
        self.emit(volume.name, "create")

    async def remove(self, name: str) -> None:
        async with self.locks.hold(name):
            volume = self.get(name)
            if users := self.users.get(name):
                raise ConflictError(f"remove {name}: volume is in use - [{', '.join(sorted(users))}]")
            await self._delete(volume)
            del self.volumes[name]
            self.users.pop(name, None)
        self.emit(name, "destroy")

    async def _delete(self, volume: Volume) -> None:
        if volume.claim:
            await self._claims.delete(volume.claim)
        await self._records.delete(volume.name)

    async def remove_if_unused(self, name: str) -> bool:
        try:
            await self.remove(name)
        except (ConflictError, NotFoundError):
            return False
        return True

    async def prune(self, filters: Filters, *, includes_named: bool) -> JSONObject:
        """Remove the unused volumes, except those with options. Return Docker's report."""
        deleted, reclaimed = [], 0
        for volume in self.select(filters):
            is_eligible = includes_named or ANONYMOUS_LABEL in (volume.labels or {})
            if not is_eligible or not volume.claim or self.users.get(volume.name):
                continue
            size = await self.size(volume)
            if self.volumes.get(volume.name) is volume and await self.remove_if_unused(volume.name):
                deleted.append(volume.name)
                reclaimed += max(size, 0)
        self._daemon.events.publish("volume", "prune", "", {"reclaimed": str(reclaimed)})
        return {"VolumesDeleted": deleted, "SpaceReclaimed": reclaimed}

    async def size(self, volume: Volume) -> int:
        """Return the bytes in a volume's files, or -1 if they cannot be counted."""
        try:
            return await asyncio.to_thread(_size_of_files, self.directory(volume))
        except OSError as error:
            logger.warning("the size of the volume %s is unknown: %s", volume.name, error)
            return -1

    def emit(self, name: str, action: str, attributes: dict[str, str] | None = None) -> None:
        self._daemon.events.publish("volume", action, name, {"driver": DRIVER} | (attributes or {}))


def _size_of_files(directory: Path) -> int:
    statuses = (entry.status for entry in walk(directory))
    by_inode = {status.st_ino: status.st_size for status in statuses if not stat.S_ISDIR(status.st_mode)}
    return sum(by_inode.values())


def _is_unused(directory: Path) -> bool:
    return not (directory.exists() and any(directory.iterdir()))

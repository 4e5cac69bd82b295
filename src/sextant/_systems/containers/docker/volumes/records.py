"""The records of volumes, each with a copy on the node. Without its record, a volume's name would get an empty one."""

import asyncio
import logging

import msgspec

from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.objects import Records
from sextant._systems.containers.docker.volumes.volume import Volume

logger = logging.getLogger("sextant.docker")


class VolumeRecords(Records[Volume]):
    """A copy is written after its record and deleted before it, so a copy without a record shows a loss."""

    def __init__(self, daemon: Daemon) -> None:
        super().__init__(daemon.client, "volume", Volume)
        self._copies = daemon.directory / "volumes.v1"

    async def load(self) -> list[Volume]:
        volumes = await super().load()
        for lost in await asyncio.to_thread(self._reconcile, volumes):
            await super().save(lost.name, lost)
            volumes.append(lost)
        return volumes

    async def save(self, key: str, record: Volume) -> None:
        await super().save(key, record)
        await asyncio.to_thread(self._copy, record)

    async def delete(self, key: str) -> None:
        await asyncio.to_thread((self._copies / self._name(key)).unlink, missing_ok=True)
        await super().delete(key)

    def _copy(self, volume: Volume) -> None:
        try:
            (self._copies / self._name(volume.name)).write_bytes(msgspec.json.encode(volume))
        except OSError as error:
            logger.warning("the record of the volume %s has no copy: %s", volume.name, error)

    def _reconcile(self, recorded: list[Volume]) -> list[Volume]:
        """Copy the ``recorded`` volumes, and return those that have only a copy."""
        self._copies.mkdir(mode=0o700, exist_ok=True)
        for volume in recorded:
            self._copy(volume)
        lost = []
        for path in set(self._copies.iterdir()) - {self._copies / self._name(volume.name) for volume in recorded}:
            try:
                lost.append(self._decoder.decode(path.read_bytes()))
            except (OSError, msgspec.DecodeError) as error:
                logger.warning("%s is no volume's record, and is left alone: %s", path, error)
        return lost

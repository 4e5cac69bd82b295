"""Automatic recovery from a full disk."""

import logging
import shutil
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import can_allocate
from sextant._systems.etcd.engine import Alarm

logger = logging.getLogger("sextant.store.nospace")

LOOK_SECONDS: Final = 5.0
ENOUGH_BYTES: Final = 4 << 20


async def disarm_when_there_is_room(clock: Clock, directory: Path, alarms: set[Alarm]) -> None:
    """Remove ``NOSPACE`` from the set ``alarms`` once the disk that holds ``directory`` has space again.

    It polls until then. Use it for an alarm raised by a full disk, not by the quota.
    """
    async for attempt in every(LOOK_SECONDS, "check for disk space", clock, logger):
        with attempt:
            disk = shutil.disk_usage(directory)
            enough = min(ENOUGH_BYTES, disk.total // 20)
            if disk.free >= enough or can_allocate(directory, enough):
                alarms.discard(Alarm.NOSPACE)
        if Alarm.NOSPACE not in alarms:
            return

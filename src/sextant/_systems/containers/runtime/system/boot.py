"""Reboot detection: whether the runtime's state was written before the machine last started."""

import logging
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

logger = logging.getLogger("sextant.runtime")


def has_rebooted(root: Path) -> bool:
    """Whether the boot id recorded in the directory ``root`` is that of an earlier boot; False if none is recorded."""
    recorded = root / "boot-id"
    return presence.exists(recorded) and recorded.read_bytes() != BOOT_ID.read_bytes()


def record_boot(root: Path) -> None:
    """Record the current boot id in ``root``, so that ``has_rebooted`` can detect a later reboot."""
    if presence.exists(root / "boot-id") and not has_rebooted(root):
        return
    try:
        write_atomic(root / "boot-id", BOOT_ID.read_bytes())
    except OSError as error:
        # A stale id would make the next start discard the state of running containers.
        (root / "boot-id").unlink(missing_ok=True)
        logger.warning("the boot id was not recorded: %s", error)

"""The error of backups, and of the checks that snapshots share with them."""

from sextant._shared.foundation.errors import SextantError


class BackupError(SextantError):
    """A backup, restore or deletion of the cluster failed."""

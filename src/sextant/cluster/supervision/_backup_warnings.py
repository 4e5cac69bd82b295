"""What ``status`` says of backups."""

import contextlib

from sextant.cluster._capture.consistency import noted_inconsistency, noted_omissions
from sextant.cluster.layout import Layout
from sextant.cluster.supervision.backup_schedule import FILE_NAME, Schedule, backup_problem
from sextant.foundation.config import ConfigError, read_mapping


def backup_warnings(layout: Layout) -> list[str]:
    warnings = [backup_problem(layout), noted_inconsistency(layout), noted_omissions(layout)]
    with contextlib.suppress(ConfigError):  # there is no schedule, or the first warning says what is wrong with it
        if not read_mapping(layout.root / FILE_NAME):
            directory = layout.root / Schedule().directory
            warnings.append(f"{FILE_NAME} is empty, so backups go unencrypted to {directory}: set 'directory'")
    return [warning for warning in warnings if warning]

"""What ``status`` says of backups."""

import contextlib

from sextant._cluster.capture.consistency import noted_inconsistency, noted_omissions
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.backup_schedule import FILE_NAME, Schedule, backup_problem
from sextant._shared.foundation.config import ConfigError, read_mapping


def backup_warnings(layout: Layout) -> list[str]:
    warnings = [backup_problem(layout), noted_inconsistency(layout), noted_omissions(layout)]
    with contextlib.suppress(ConfigError):  # there is no schedule, or the first warning says what is wrong with it
        if not read_mapping(layout.root / FILE_NAME):
            directory = layout.root / Schedule().directory
            warnings.append(f"{FILE_NAME} is empty, so backups go unencrypted to {directory}: set 'directory'")
    return [warning for warning in warnings if warning]

"""Marking a restore in the history of changes, which does not see it: no write goes through the API server."""

from contextlib import closing

from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.kube.apimachinery.meta import rfc3339_micro
from sextant._shared.kube.kinds.changes import RESTORED, Gap
from sextant._systems.kubernetes.apiserver.history.archive import Archive, ArchiveError
from sextant._systems.kubernetes.apiserver.history.config import read_history_config


def record_restore(layout: Layout, saved_at: float) -> None:
    """Add a gap from the Unix time ``saved_at`` until now, if a history is kept. A failure is only a warning."""
    clock = SystemClock()
    now = clock.now()
    gap = Gap(rfc3339_micro(min(max(saved_at, 0), now)), rfc3339_micro(now), RESTORED)
    try:
        if (config := read_history_config(layout.root / "history.yaml")) and config.directory.is_dir():
            with closing(Archive(config, clock.now)) as archive:
                archive.append([], [gap])
    except (ArchiveError, ConfigError) as error:
        report_warning(f"the history of changes will not show this restore: {error}")

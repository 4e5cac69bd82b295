"""Where a test cluster logs, so that the terminal stays the command's."""

import errno
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError


def clear_report(report: Path) -> None:
    """Create a report's directory, without an earlier run's files, which must not pass for ours."""
    report.mkdir(parents=True, exist_ok=True)
    for name in ("audit.log", "containers.log", "why.txt", "events.txt", "objects.yaml", "local.txt"):
        (report / name).unlink(missing_ok=True)


@contextmanager
def cluster_logs(report: Path | None) -> Iterator[Path | None]:
    """Log to the directory ``report`` and yield the path for its audit log. Without one, print only errors."""
    logs.configure(level="error")
    if report is None:
        yield None
        return
    clear_report(report)
    # On a full disk, closing the log reports the cause once, in place of a traceback for each record.
    was_raising, logging.raiseExceptions = logging.raiseExceptions, False
    try:
        with (report / "cluster.log").open("w", encoding="utf-8") as stream:
            logs.configure(stream=stream)
            yield report / "audit.log"
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        raise SextantError(f"the report in {report} is incomplete: {error}") from error
    finally:
        logging.raiseExceptions = was_raising
        logs.configure(level="error")

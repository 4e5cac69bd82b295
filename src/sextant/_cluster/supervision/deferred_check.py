"""Naming the objects that the upgrade of a stopped cluster affects, once an API server runs again."""

import subprocess
import sys
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.reporting import report_warning


def defer(layout: Layout) -> None:
    """Leave the check to the next start."""
    write_atomic(_file(layout), b"")


def is_pending(layout: Layout) -> bool:
    return _file(layout).exists()


def report(layout: Layout) -> None:
    """Warn of the affected objects. Another process looks for them, so that a supervisor does not load the mesh."""
    command = [sys.executable, "-P", "-m", "sextant._cluster.upgrade.affected", str(layout.root)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)  # noqa: S603 - our own program
    for line in done.stdout.splitlines():
        report_warning(line)
    if done.returncode:
        report_warning("the next start looks again for the objects that the upgrade affects")
    else:
        _file(layout).unlink(missing_ok=True)


def _file(layout: Layout) -> Path:
    return layout.run / "upgrade-unchecked"

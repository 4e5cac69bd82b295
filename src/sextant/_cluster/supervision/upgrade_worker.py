"""Starting and finding the worker, the process that carries out an upgrade's journal.

It is nobody's child, and holds a lock on the journal's directory. Whoever finds an unfinished journal without a worker
starts one: the command while it waits, and the supervisor.
"""

import contextlib
import fcntl
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.supervision import upgrade_journal
from sextant._cluster.supervision.code_copies import environment_for
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.reporting import report_progress

POLL_SECONDS = 0.2
MARK = "upgrade._worker"
"""In the worker's command line. The supervisor knows the worker by it, also that of another release."""
_PROGRAM = "import os, runpy; os.fork() or runpy.run_module('sextant._cluster.upgrade.worker', run_name='__main__')"


def log_file(layout: Layout) -> Path:
    return layout.logs / "upgrade.log"


def pid_file(layout: Layout) -> Path:
    return upgrade_journal.directory(layout) / "worker.pid"


def ensure_worker(layout: Layout) -> bool:
    """Start a worker with this process's code if an upgrade needs one. Return whether one was started."""
    if not upgrade_journal.is_under_way(layout):
        return False
    with _lock(layout) as descriptor:
        if descriptor is None:
            return False
        with log_file(layout).open("ab") as log:
            subprocess.run(  # noqa: S603 - our own program
                [sys.executable, "-P", "-c", f"{_PROGRAM} # {MARK}", str(layout.root)],
                env=environment_for(layout, code_fingerprint(), os.environ),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[descriptor],
                start_new_session=True,
                check=False,
            )
    return True


def has_worker(layout: Layout) -> bool:
    if not upgrade_journal.directory(layout).is_dir():
        return False
    with _lock(layout) as descriptor:
        return descriptor is None


@contextlib.contextmanager
def without_worker(layout: Layout) -> Iterator[None]:
    """Wait for the worker to end, and let none start during the block: it would start a stopped cluster again."""
    if has_worker(layout):
        report_progress("waiting for the upgrade to end")
    while upgrade_journal.is_under_way(layout):
        with _lock(layout) as descriptor:
            if descriptor is not None:
                yield
                return
        time.sleep(POLL_SECONDS)
    yield


@contextlib.contextmanager
def _lock(layout: Layout) -> Iterator[int | None]:
    """Yield the descriptor that holds the worker's lock, or None if another process has it."""
    descriptor = os.open(upgrade_journal.directory(layout), os.O_RDONLY | os.O_DIRECTORY)
    try:
        held = None
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            held = descriptor
        yield held
    finally:
        os.close(descriptor)

"""Tells whether a cluster's supervisor runs the installed code.

A supervisor holds a shared lock on the empty file ``run/code-FINGERPRINT.lock``. A lock cannot go stale and needs no
disk block.
"""

import contextlib
import fcntl
import os
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.reporting import report_warning


def declare_code(layout: Layout) -> None:
    """Hold this code's lock until the process ends. Call it before taking the supervisor's lock."""
    own = _lock_file(layout)
    with contextlib.suppress(OSError):  # a disk without a free inode must not keep the cluster from starting
        for other in layout.run.glob("code-*.lock"):
            if other != own and not _is_held(other):
                other.unlink(missing_ok=True)
        fcntl.flock(os.open(own, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), fcntl.LOCK_SH)


def runs_other_code(layout: Layout) -> bool:
    return supervisor_pid(layout) is not None and not _is_held(_lock_file(layout))


def running_fingerprint(layout: Layout) -> str:
    """Return the fingerprint of the supervisor's code, or "" if there is none or it declares none."""
    held = filter(_is_held, layout.run.glob("code-*.lock"))
    return next((path.stem.removeprefix("code-") for path in held), "")


def warn_of_other_code(layout: Layout) -> None:
    if runs_other_code(layout):
        report_warning(
            "the cluster runs an older or another version of Sextant than this command: "
            f"'{to_type('upgrade', layout=layout)}' restarts its systems on this one, and pods keep running"
        )


def _lock_file(layout: Layout) -> Path:
    return layout.run / f"code-{code_fingerprint()}.lock"


def _is_held(path: Path) -> bool:
    try:
        with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False

"""Finding and stopping cluster processes that were orphaned when their supervisor was killed."""

import os
import select
import signal
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.supervision.process_status import ProcessState, load_states
from sextant._shared.foundation.syscalls import pidfd_open, pidfd_send_signal

STOP_SECONDS = 20.0


def leftovers(layout: Layout) -> list[ProcessState]:
    """Return the running children of a dead supervisor; empty while a supervisor is running."""
    if supervisor_pid(layout) is not None:
        return []
    return [state for state in load_states(layout.parts_file) if state.pid and _is_part(state, layout)]


def _is_part(state: ProcessState, layout: Layout) -> bool:
    """Whether the pid still belongs to the supervisor's child, rather than having been reused."""
    try:
        words = Path(f"/proc/{state.pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        return False
    is_etcd = f"--data-dir={layout.etcd / 'data'}" in words
    return (is_etcd or "sextant" in words) and str(layout.root) in " ".join(words)


def stop_leftovers(layout: Layout) -> list[ProcessState]:
    """Stop the orphaned processes in reverse start order and return them. Containers keep running."""
    found = leftovers(layout)
    for state in reversed(found):
        stop_process(state.pid, STOP_SECONDS)
    return found


def stop_process(pid: int, seconds: float) -> bool:
    """Terminate a process, killing it after ``seconds``; return whether it exited gracefully."""
    try:
        handle = pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        pidfd_send_signal(handle, signal.SIGTERM)
        pidfd_send_signal(handle, signal.SIGCONT)
        if select.select([handle], [], [], seconds)[0]:
            return True
        pidfd_send_signal(handle, signal.SIGKILL)
        select.select([handle], [], [], seconds)
    except ProcessLookupError:
        return True
    finally:
        os.close(handle)
    return False

"""A cluster's processes that outlived their supervisor: it was killed, and nobody starts or stops them any more."""

import os
import select
import signal
from pathlib import Path

from sextant.cluster.layout import Layout
from sextant.cluster.settings import supervisor_pid
from sextant.cluster.supervision.process_status import PartState, load_states

STOP_SECONDS = 20.0


def leftovers(layout: Layout) -> list[PartState]:
    """The parts of the last supervisor that still run though it does not; none while there is a supervisor."""
    if supervisor_pid(layout) is not None:
        return []
    return [state for state in load_states(layout.parts_file) if state.pid and _is_part(state, layout)]


def _is_part(state: PartState, layout: Layout) -> bool:
    """Whether the process is still the one that the supervisor started: by now its number may be another's."""
    try:
        words = Path(f"/proc/{state.pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    except OSError:
        return False
    return "sextant" in words and str(layout.root) in " ".join(words)


def stop_leftovers(layout: Layout) -> list[PartState]:
    """Stop them, the last started first, and return what was stopped. Containers go on."""
    found = leftovers(layout)
    for state in reversed(found):
        stop_process(state.pid, STOP_SECONDS)
    return found


def stop_process(pid: int, seconds: float) -> bool:
    """Ask a process to end, and kill it when it has not after ``seconds``; whether it ended when asked."""
    try:
        handle = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        signal.pidfd_send_signal(handle, signal.SIGTERM)
        signal.pidfd_send_signal(handle, signal.SIGCONT)
        if select.select([handle], [], [], seconds)[0]:
            return True
        signal.pidfd_send_signal(handle, signal.SIGKILL)
        select.select([handle], [], [], seconds)
    except ProcessLookupError:
        return True
    finally:
        os.close(handle)
    return False

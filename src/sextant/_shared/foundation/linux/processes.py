"""Reading other processes' state and setting their OOM score, through /proc."""

import contextlib
import logging
import os
from collections.abc import Iterable
from pathlib import Path

logger = logging.getLogger("sextant.processes")


def is_stopped(pid: int) -> bool:
    """Return whether a signal such as SIGSTOP has stopped the process. One that a debugger holds does not count."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].startswith(b"T")
    except OSError:
        return False  # it has exited


def descendants(pids: Iterable[int]) -> list[int]:
    """Return the live processes below ``pids``, parents first."""
    children: dict[int, list[int]] = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has just ended
            state, parent, *others = (process / "stat").read_bytes().rpartition(b") ")[2].split()
            if state != b"Z" or int(others[15]) > 1:  # the first thread may end before the others
                children.setdefault(int(parent), []).append(int(process.name))
    found = [child for pid in pids for child in children.pop(pid, ())]
    for pid in found:
        found.extend(children.pop(pid, ()))
    return found


def cpu_seconds(pid: int) -> float:
    """Return the processor time that a process and its descendants have used; 0 if it has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        listing = Path(f"/proc/{pid}/task/{pid}/children")
        children = listing.read_text().split() if listing.exists() else []
    except OSError:
        return 0.0
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK") + sum(cpu_seconds(int(child)) for child in children)


def set_oom_score_adj(pid: int, score: int) -> None:
    """Tell the OOM killer how to rank a process and its future children. Lowering the score needs CAP_SYS_RESOURCE."""
    try:
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(score))
    except OSError as error:
        logger.debug("oom_score_adj of process %d stays as it is: %s", pid, error)

"""Reading other processes' state and setting their OOM score, through /proc."""

import logging
import os
from pathlib import Path

logger = logging.getLogger("sextant.processes")


def is_stopped(pid: int) -> bool:
    """Return whether a signal such as SIGSTOP has stopped the process. One that a debugger holds does not count."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].startswith(b"T")
    except OSError:
        return False  # it has exited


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

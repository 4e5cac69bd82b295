"""The guard, a process that thaws the pods of a capture that is killed, suspended or stalled. It needs no node agent.

Its input ends when the capture dies. Before it thaws the pods of a living capture it writes to its output, so a capture
that finds nothing there afterwards knows that they stayed frozen.
"""

import contextlib
import os
import selectors
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.processes import is_stopped
from sextant._systems.kubernetes.node.lifecycle.freezer import FreezeError, Freezer

STALL_SECONDS = 30.0
_STALL_CPU_SECONDS = 0.05
"""A capture has stalled if it has used less processor time in ``STALL_SECONDS``."""
_LOOKS = 30


@contextlib.contextmanager
def guarded(nodes: Iterable[Path], *, may_idle: bool = False) -> Iterator[Callable[[], None]]:
    """Guard nodes whose freezers this process holds. Yield a function that raises if the guard has thawed them.

    With ``may_idle``, it does so only if this process dies.
    """
    patience = 0 if may_idle else STALL_SECONDS
    command = [sys.executable, "-P", "-m", __name__, str(os.getpid()), str(patience), *map(str, nodes)]

    def require_unbroken() -> None:
        assert guard.stdout is not None
        if not _is_readable(guard.stdout.fileno(), 0):
            return
        if guard.stdout.read(1):
            raise FreezeError("the pods were thawed early, as this command was suspended or had stalled: run it again")
        raise FreezeError("the process that guards the frozen pods has ended: run this command again")

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as guard:  # noqa: S603 - our own command
        try:
            yield require_unbroken
        finally:
            guard.kill()


def _is_readable(descriptor: int, seconds: float | None) -> bool:
    with selectors.DefaultSelector() as selector:
        selector.register(descriptor, selectors.EVENT_READ)
        return bool(selector.select(seconds))


def _own_cpu_seconds(pid: int) -> float:
    """Return a process's processor time without that of its children, of which the guard is one."""
    try:
        user, system = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].split()[11:13]
    except OSError:  # it has just died
        return 0.0
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def _guard(capture: int, patience: float, freezers: list[Freezer]) -> None:
    used: deque[float] = deque(maxlen=_LOOKS)
    interval = patience / _LOOKS if patience else None
    os.set_blocking(sys.stdout.fileno(), False)
    while not _is_readable(sys.stdin.fileno(), interval):
        if not any(freezer.has_frozen() for freezer in freezers):
            used.clear()
        used.append(_own_cpu_seconds(capture))
        has_stalled = len(used) == _LOOKS and used[-1] - used[0] < _STALL_CPU_SECONDS
        if has_stalled or is_stopped(capture):
            with contextlib.suppress(BlockingIOError, BrokenPipeError):  # it has been told, or has just died
                os.write(sys.stdout.fileno(), b".")
            for freezer in freezers:
                freezer.break_off()
    for freezer in freezers:
        with freezer.holding():
            freezer.thaw()


if __name__ == "__main__":
    _guard(int(sys.argv[1]), float(sys.argv[2]), [Freezer(Path(node), CgroupTree()) for node in sys.argv[3:]])

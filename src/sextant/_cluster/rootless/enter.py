"""Run a command as root in a rootless node's namespaces: ``python3 -I -S enter.py KEEPER COMMAND...``.

Forwards SIGTERM, SIGINT and SIGUSR2 and exits as the command does. If this process is killed, so is the command.
"""

import ctypes
import os
import signal
import sys

if __name__ == "__main__":  # isolated mode knows no package path
    sys.path.insert(0, __file__.rpartition("/sextant/")[0])

from sextant._cluster.rootless.delegation import join_scope

NAMESPACES = ("user", "cgroup", "pid", "net", "mnt")
PR_SET_PDEATHSIG = 1
FORWARDED = (signal.SIGTERM, signal.SIGINT, signal.SIGUSR2)


def main(keeper: str, *command: str) -> int:
    join_scope(int(keeper))
    libc = ctypes.CDLL(None, use_errno=True)
    spaces = {name: os.open(f"/proc/{keeper}/ns/{name}", os.O_RDONLY) for name in NAMESPACES}
    for name, space in spaces.items():
        is_inside = os.path.samestat(os.fstat(space), os.stat(f"/proc/self/ns/{name}"))  # noqa: PTH116 - cheaper
        if not is_inside and libc.setns(space, 0):
            raise OSError(f"cannot enter the {name} namespace of process {keeper}: {os.strerror(ctypes.get_errno())}")
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    child = os.fork()  # only a child is in the pid namespace
    if not child:
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        os.execvp(command[0], command)  # noqa: S606 - what the caller asks for
    for number in FORWARDED:
        signal.signal(number, lambda received, _: os.kill(child, received))
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code < 0:
        for number in FORWARDED:
            signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

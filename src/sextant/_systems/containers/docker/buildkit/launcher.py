"""Runs a program that the kernel kills when its parent ends: ``python3 -I -S launcher.py PARENT_PID COMMAND...``."""

import ctypes
import os
import signal
import sys

_PR_SET_PDEATHSIG = 1


def main(parent: str, *command: str) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0):
        sys.exit(f"prctl: {os.strerror(ctypes.get_errno())}")
    if os.getppid() != int(parent):
        sys.exit("the parent process has ended")
    os.execv(command[0], command)  # noqa: S606 - what the caller asks for


if __name__ == "__main__":
    main(*sys.argv[1:])

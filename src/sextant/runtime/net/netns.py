"""Sockets inside a pod's network namespace: a socket stays where it was opened, whoever uses it later."""

import ctypes
import os
import socket
from pathlib import Path

from sextant.runtime.system.mounts import run_in_thread

_CLONE_NEWNET = 0x40000000


def open_socket(netns: Path, family: int, kind: int) -> socket.socket:
    """Open a socket in the namespace pinned at ``netns``, by a thread that enters it and ends."""

    def enter() -> socket.socket:
        libc = ctypes.CDLL(None, use_errno=True)
        descriptor = os.open(netns, os.O_RDONLY | os.O_CLOEXEC)
        try:
            if libc.setns(descriptor, _CLONE_NEWNET):
                number = ctypes.get_errno()
                raise OSError(number, f"enter network namespace: {os.strerror(number)}", str(netns))
        finally:
            os.close(descriptor)
        return socket.socket(family, kind)

    return run_in_thread(enter)

"""How the pod monitor starts an exec of crun: with a new keyring, and from a sealed copy of the program."""

import ctypes
import errno
import fcntl
import os

from sextant._systems.containers.runtime.monitor.namespaces import LIBC
from sextant._systems.containers.runtime.monitor.process import spawn

_KEYCTL_CALLS = {"x86_64": 250, "aarch64": 219, "riscv64": 219, "ppc64le": 271, "s390x": 280}
_JOIN_SESSION_KEYRING = 1
_CLOSE_ON_EXEC, _ALLOW_SEALING = 1, 2
_ADD_SEALS, _GET_SEALS = 1033, 1034
_SEALS = 0b1111
"""Against further seals, shrinking, growing and writing. Some builds of Python lack the names of these numbers."""


def spawn_exec(argv: list[str], stdio: list[int], crun: str) -> int:
    """Start the command ``argv``, in which the word ``crun`` is the path of that program, and return its pid."""
    _join_new_keyring()
    copy = _sealed_copy(crun)
    if copy is None:
        return spawn(argv, stdio)
    try:
        passed = f"/proc/self/fd/{len(stdio)}"
        return spawn([passed if word == crun else word for word in argv], [*stdio, copy])
    finally:
        os.close(copy)


def _join_new_keyring() -> None:
    """Take an empty session keyring. crun, unlike runc, leaves an exec that of its parent, with the machine's keys."""
    if (number := _KEYCTL_CALLS.get(os.uname().machine)) is None:
        return
    if LIBC.syscall(*map(ctypes.c_long, (number, _JOIN_SESSION_KEYRING, 0))) < 0:
        code = ctypes.get_errno()
        if code != errno.ENOSYS:  # a kernel without keyrings
            raise OSError(code, f"join a session keyring: {os.strerror(code)}")


def _sealed_copy(program: str) -> int | None:
    """Return a sealed memfd with a copy of ``program``, or None if the file itself must be run.

    A container could overwrite the program that joins it through ``/proc/PID/exe`` (CVE-2019-5736). So crun first
    mounts its own file read-only and starts again from there, unless it was started from a sealed memfd.
    A copy serves only one exec: the seals do not protect its mode, so one container could make it useless for others.
    """
    copy: int = LIBC.memfd_create(b"crun", _CLOSE_ON_EXEC | _ALLOW_SEALING)
    if copy < 0:
        return None
    try:
        if _fill(copy, program):
            return copy
    except OSError:  # without memory for the copy, crun protects itself
        pass
    os.close(copy)
    return None


def _fill(copy: int, program: str) -> bool:
    """Copy and seal. Return whether the copy can stand in for the program."""
    with open(program, "rb", buffering=0) as file:  # noqa: PTH123 - pathlib costs this process memory
        if file.read(4) != b"\x7fELF":  # a wrapper script, which may look at its own path
            return False
        size = os.fstat(file.fileno()).st_size
        if os.sendfile(copy, file.fileno(), 0, size) != size:
            return False
    fcntl.fcntl(copy, _ADD_SEALS, _SEALS)
    return fcntl.fcntl(copy, _GET_SEALS) == _SEALS  # vm.memfd_noexec adds a seal against executing

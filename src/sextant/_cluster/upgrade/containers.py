"""Whether a container ends with one of its processes, judged by that process's ancestors in /proc."""

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.linux.processes import descendants

_INITS = frozenset({"catatonit", "docker-init", "dumb-init", "podman-init", "tini", "tini-static"})
"""These exit with their first child, whatever orphans they have adopted since."""
_SHELLS = frozenset({"ash", "bash", "dash", "ksh", "sh", "zsh"})
_WRAPPERS = frozenset({"runuser", "su", "sudo", "timeout", "uv", "uvx"})


@dataclass(frozen=True, slots=True, order=True)
class _Process:
    """A live process. Older ones sort first."""

    started: int
    pid: int
    parent: int
    group: int
    program: str


def ends_container(pid: int) -> bool:
    """Whether ``pid`` is its PID namespace's first process, or all its ancestors up to that one only wait for it.

    An ancestor of an unknown kind, such as a service manager or an SSH server, is taken to outlive it.
    """
    processes = _processes()
    while pid != 1:
        child = processes.get(pid)
        parent = processes.get(child.parent) if child else None
        if child is None or parent is None:
            return False
        siblings = [other for other in processes.values() if other.parent == parent.pid]
        if not _exits_with(parent, child, siblings):
            return False
        pid = parent.pid
    return True


def _exits_with(parent: _Process, child: _Process, siblings: list[_Process]) -> bool:
    if parent.program in _INITS or parent.program in _WRAPPERS:
        return child == min(siblings)
    if parent.program not in _SHELLS or child.group != parent.group:  # a job of an interactive shell, or detached
        return False
    later = [other for other in siblings if other > child and other.group == parent.group]
    if os.getpid() in descendants(other.pid for other in later):  # the script is busy with the caller
        return False
    return all(_input_pipe(other) not in ("", _input_pipe(parent)) for other in later)  # the rest of its pipeline


def _input_pipe(process: _Process) -> str:
    """Return the name of the pipe that is the process's standard input, or "" if none is known."""
    try:
        target = str(Path(f"/proc/{process.pid}/fd/0").readlink())
    except FileNotFoundError, ProcessLookupError, PermissionError:  # it has ended, or is another user's
        return ""
    return target if target.startswith("pipe:") else ""


def _processes() -> dict[int, _Process]:
    found: dict[int, _Process] = {}
    for name in (path.name for path in Path("/proc").glob("[0-9]*")):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # ended, or hidden
            state, parent, group, *others = Path("/proc", name, "stat").read_bytes().rpartition(b") ")[2].split()
            program = Path(os.fsdecode(Path("/proc", name, "cmdline").read_bytes().partition(b"\0")[0])).name
            if state != b"Z":
                found[int(name)] = _Process(int(others[16]), int(name), int(parent), int(group), program)
    return found

"""Whether a person has typed the command, or a script that has inherited their terminal has started it.

An interactive shell makes a typed command the leader of the terminal's foreground process group. The child of a
script, of make or of a Python program stays in its parent's group.
"""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

_LAUNCHERS = frozenset({"sudo", "sudo-rs", "uv", "uvx"})
"""They stay as the command's parent. sudo may put its child in the foreground of a new terminal, even in a script."""
_SHELLS = frozenset({"ash", "bash", "csh", "dash", "fish", "ksh", "mksh", "nu", "pwsh", "sh", "tcsh", "zsh"})
"""Other parents, such as ``ssh -t`` and ``docker run -t``, put their child in the foreground for a script too."""
_PROC = Path("/proc")


@dataclass(frozen=True, slots=True)
class _Process:
    name: str
    parent_pid: str
    leads_foreground: bool


def is_typed() -> bool:
    """Whether a person has typed this command, and can see and answer a question. False if that cannot be told."""
    if sys.platform == "win32" or not (sys.stdin.isatty() and sys.stderr.isatty()) or not _is_main_program():
        return False
    try:
        if (_PROC / "self/stat").exists():
            return _is_job_of_shell()
        is_leader = os.tcgetpgrp(sys.stdin.fileno()) == os.getpid()
        return is_leader and os.getsid(0) != os.getpid() and "SUDO_COMMAND" not in os.environ
    except OSError:  # the parent is hidden or has ended, or the terminal is another session's
        return False


def _is_main_program() -> bool:
    """False in a Python program that calls the command line as a function."""
    file: str = getattr(sys.modules["__main__"], "__file__", None) or ""
    return file.endswith(("/sextant", "/sextant/__main__.py"))


def _is_job_of_shell() -> bool:
    """Judge by this process or, if launchers have started it, by the outermost of them."""
    command = _read_process("self")
    parent = _read_process(command.parent_pid)
    while parent.name in _LAUNCHERS:
        command, parent = parent, _read_process(parent.parent_pid)
    return command.leads_foreground and parent.name in _SHELLS


def _read_process(pid: str) -> _Process:
    head, _, tail = os.fsdecode((_PROC / pid / "stat").read_bytes()).rpartition(") ")
    own_pid, _, name = head.partition(" (")
    _state, parent_pid, _group, session, _terminal, foreground_group, *_ = tail.split()
    return _Process(name, parent_pid, leads_foreground=own_pid == foreground_group and own_pid != session)

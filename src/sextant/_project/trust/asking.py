"""How far a command's flags trust a project, and the question at the terminal for the rest."""

import asyncio
import os
import sys
from pathlib import Path
from typing import Any

from sextant._project.trust.approval import Trust
from sextant.foundation._reporting import show


def take_trust(flags: dict[str, Any]) -> Trust:
    """Remove the values of ``trust_options`` from a command's ``flags``, and return them."""
    given = {name: flags.pop(name) for name in ("allowed_paths", "approves_all", "is_strict") if name in flags}
    return trust_at_terminal(**given)


def trust_at_terminal(
    allowed_paths: tuple[Path, ...] = (), *, approves_all: bool = False, is_strict: bool = False
) -> Trust:
    """Return the trust that flags give. The rest is asked at the terminal, if there is one."""
    has_terminal = sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()
    confirm = _confirm if has_terminal else None
    return Trust(allowed_paths=allowed_paths, approves_all=approves_all, is_strict=is_strict, confirm=confirm)


async def _confirm(question: str) -> bool:
    """Ask at the terminal without blocking the event loop, so that Ctrl-C works. What was typed before is no answer."""
    import termios

    terminal, loop, is_answered = sys.stdin.fileno(), asyncio.get_running_loop(), asyncio.Event()
    termios.tcflush(terminal, termios.TCIFLUSH)
    show(f"{question} [y/N] ", err=True, nl=False)
    loop.add_reader(terminal, is_answered.set)
    try:
        await is_answered.wait()
    finally:
        loop.remove_reader(terminal)
    return os.read(terminal, 1024).strip().lower() in (b"y", b"yes")

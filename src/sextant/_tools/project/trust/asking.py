"""How far a command's flags trust a project, and the question at the terminal for the rest."""

import asyncio
import os
import sys
from typing import Any

from sextant._shared.foundation.consent import can_ask, is_yes, show_question
from sextant._tools.project.trust.approval import Trust

_FLAGS = ("allowed_paths", "approves_all", "is_strict", "adopts")


def take_trust(flags: dict[str, Any]) -> Trust:
    """Remove the values that ``Trust`` has from a command's ``flags``, and return them."""
    return trust_at_terminal(**{name: flags.pop(name) for name in _FLAGS if name in flags})


def trust_at_terminal(**given: Any) -> Trust:
    """Return the trust that flags give. The rest is asked at the terminal, if there is one."""
    return Trust(**given, confirm=_confirm if can_ask() else None)


async def _confirm(question: str) -> bool:
    """Ask at the terminal without blocking the event loop, so that Ctrl-C works. What was typed before is no answer."""
    import termios

    terminal = sys.stdin.fileno()
    loop = asyncio.get_running_loop()
    is_answered = asyncio.Event()
    termios.tcflush(terminal, termios.TCIFLUSH)
    show_question(question)
    loop.add_reader(terminal, is_answered.set)
    try:
        await is_answered.wait()
    finally:
        loop.remove_reader(terminal)
    return is_yes(os.read(terminal, 1024).decode(errors="replace"))

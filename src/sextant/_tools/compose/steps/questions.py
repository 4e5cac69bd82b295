"""The questions of Docker's commands before something is deleted. As there, a pipe may bring the answer."""

import sys

from sextant._shared.foundation.consent import is_yes
from sextant._tools.compose.output import show


def confirm(question: str) -> bool:
    show(f"{question} [y/N] ", nl=False)
    return is_yes(sys.stdin.buffer.readline().decode(errors="replace"))

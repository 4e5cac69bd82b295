"""Questions before something is deleted."""

import sys

from sextant._compose.output import show


def confirm(question: str) -> bool:
    show(f"{question} [y/N] ", nl=False)
    return is_yes(sys.stdin.buffer.readline())


def is_yes(answer: bytes) -> bool:
    return answer.lower().split()[:1] in ([b"y"], [b"yes"])

"""Recognizes a program that has crashed under a reloader, which outlives it and so keeps the container running."""

import re
from collections.abc import Sequence

_NODE_CRASH = re.compile(r"app crashed - waiting for file changes|^Failed running '")
"""The last words of nodemon and ``node --watch``."""
_DJANGO_CRASH = re.compile(r"^Exception in thread django-main-thread:")
_UVICORN_CRASH = re.compile(r"^Process SpawnProcess-\d+:$|Application startup failed\.|Error loading ASGI app")
_UVICORN_RELOADER = "Started reloader process"
_PYTHON_RELOAD = re.compile(r"Reloading\.\.\.$| changed, reloading\.$")


def has_crashed_under_reloader(log: Sequence[str]) -> bool:
    """Whether a container's log shows a crash that no reload has followed."""
    lines = [line.rstrip() for line in log if line.strip()]
    if lines and _NODE_CRASH.search(lines[-1]):
        return True
    crash = _UVICORN_CRASH if any(_UVICORN_RELOADER in line for line in lines) else _DJANGO_CRASH
    events = [line for line in lines if crash.search(line) or _PYTHON_RELOAD.search(line)]
    return bool(events and crash.search(events[-1]))

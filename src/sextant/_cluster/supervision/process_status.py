"""The supervisor's state file, atomically replaced on each change and read by other commands."""

from collections.abc import Iterable
from enum import StrEnum
from pathlib import Path

import msgspec

from sextant._shared.foundation.files.atomic import write_atomic

TAIL_BYTES = 16 * 1024
HOPELESS_FAILURES = 3


class Phase(StrEnum):
    """The lifecycle phase of a supervised process."""

    STARTING = "starting"
    READY = "ready"
    BACK_OFF = "back-off"
    STOPPED = "stopped"


class ProcessState(msgspec.Struct, frozen=True):
    """The state of a supervised process. ``failures`` counts since it was last ready, ``restarts`` in total."""

    name: str
    phase: Phase = Phase.STOPPED
    pid: int = 0
    restarts: int = 0
    failures: int = 0
    reason: str = ""
    log_file: str = ""
    is_missing: bool = False
    """Whether the cluster does without the process, which keeps ending or hangs at its start, until it is ready."""


def save_states(path: Path, states: Iterable[ProcessState]) -> None:
    write_atomic(path, msgspec.json.encode(list(states)), mode=0o600)


def load_states(path: Path) -> list[ProcessState]:
    """Read the process states that the last supervisor wrote; empty if there was none."""
    if not path.exists():
        return []
    return msgspec.json.decode(path.read_bytes(), type=list[ProcessState])


def missing_systems(path: Path) -> dict[str, str]:
    """Return a line about each system that the cluster does without, by name. ``path`` is the state file."""
    return {
        state.name: f"{state.name} is missing: it {state.reason} (see {state.log_file})"
        for state in load_states(path)
        if state.is_missing
    }


def last_lines(log_file: Path, count: int, offset: int = 0) -> list[str]:
    """Return the last ``count`` non-blank lines written to a log file after byte ``offset``."""
    if not log_file.exists():
        return []
    with log_file.open("rb") as file:
        size = file.seek(0, 2)
        file.seek(max(offset if offset <= size else 0, size - TAIL_BYTES))
        lines = file.read().decode("utf-8", "replace").splitlines()
    return [line for line in lines if line.strip()][-count:]

"""What goes into the check of one chart, and what comes out."""

import sys
from typing import Literal

import msgspec

from sextant._shared.foundation.terminal import escape_terminal

Kind = Literal["check", "install", "not-started", "uninstall", "empty-mount", "no-endpoints", "no-node"]
Status = Literal["error", "failed", "warning", "ok"]


class Chart(msgspec.Struct, frozen=True):
    name: str
    release: str
    """The name of the Helm release and of its namespace."""
    path: str
    values: str


class Trial(msgspec.Struct, frozen=True):
    """The settings for the check of one chart."""

    chart: Chart
    busybox: str
    timeout_seconds: int
    up_flags: str


class Problem(msgspec.Struct, frozen=True):
    kind: Kind
    object: str
    cause: str

    def __str__(self) -> str:
        return f"{self.kind}: {self.object}: {self.cause}".replace("\n", " ")


class Result(msgspec.Struct):
    """The outcome for one chart. ``status`` follows from ``problems``."""

    chart: str
    status: Status = "ok"
    pods: int = 0
    started_pods: int = 0
    problems: list[Problem] = []
    placeholders: list[str] = []

    def __post_init__(self) -> None:
        kinds = {problem.kind for problem in self.problems}
        if "check" in kinds:
            self.status = "error"
        elif kinds:
            self.status = "failed" if kinds & {"install", "not-started", "uninstall"} else "warning"


def progress(line: str) -> None:
    print(escape_terminal(line), file=sys.stderr, flush=True)

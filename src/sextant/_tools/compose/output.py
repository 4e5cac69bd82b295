"""Progress and warnings on standard error, in the form of Compose's ``--progress plain``."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

import orjson

from sextant import __version__
from sextant._shared.foundation.reporting import show, show_exactly
from sextant._tools.compose.settings import Settings

__all__ = ["VERSION", "Output", "show", "show_exactly"]

VERSION = f"v2.40.0-sextant.{__version__}"
"""Scripts compare the version with that of the Compose which brought a flag."""


class _Named(Protocol):
    @property
    def name(self) -> str: ...


class Output:
    """What one command tells its user."""

    def __init__(self, settings: Settings) -> None:
        self.is_quiet = settings.progress == "quiet"
        self._is_json = settings.progress == "json"
        self.shows_builds = True
        self.builds_use_stdout = False
        mode = "never" if settings.no_ansi or os.environ.get("NO_COLOR") else settings.ansi
        self.has_colours = mode == "always" or (mode == "auto" and sys.stdout.isatty())

    def event(self, kind: str, name: str, status: str, details: str = "") -> None:
        """Print a line such as ``Container shop-db-1 Started``."""
        if self.is_quiet:
            return
        subject = f"{kind} {name}".lstrip()
        if self._is_json:
            word = status.partition(" ")[0]
            is_working = word == "Recreate" or (word.endswith("ing") and word != "Running")
            phase = word if word in ("Error", "Warning") else "Working" if is_working else "Done"
            fields = {"id": subject, "status": phase, "text": status, "details": details}
            show(orjson.dumps({key: value for key, value in fields.items() if value}).decode(), err=True)
        else:
            show(f" {subject} {status} {details}", err=True)

    def report(self, containers: Iterable[_Named], status: str) -> None:
        for container in containers:
            self.event("Container", container.name, status)

    def warn(self, text: str) -> None:
        show(f"warning: {text}", err=True)

    def progress(self, line: str) -> None:
        """Print a line of a build or deployment. Warnings and errors are printed even if those are to be quiet."""
        if line.startswith(("warning: ", "error: ")) or (self.shows_builds and not self.is_quiet):
            show(line, err=True)

    def build_progress(self, line: str) -> None:
        """Print a line of a build. Under Docker's names, ``build`` and ``up`` use standard output, as Compose does."""
        is_link = Path(sys.argv[0]).name in ("docker", "docker-compose")
        if not (self.builds_use_stdout and is_link) or line.startswith(("warning: ", "error: ", "note: ")):
            self.progress(line)
        elif self.shows_builds and not self.is_quiet:
            show(line)

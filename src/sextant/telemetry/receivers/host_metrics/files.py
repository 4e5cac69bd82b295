"""Access to the host's ``/proc`` and ``/sys`` files, under a configurable root path."""

import os
from collections.abc import Iterator
from pathlib import Path

from sextant.telemetry.receivers.scraping.controller import ScrapeError


class HostFiles:
    """Reads the host's files under ``root``."""

    def __init__(self, root: str = "") -> None:
        self.root = root.rstrip("/")

    def path(self, path: str) -> Path:
        """Return where a path of the host is found."""
        return Path(f"{self.root}{path}")

    def text(self, path: str) -> str:
        """Return a file's text, whatever bytes names in it have.

        Raises:
            OSError: it cannot be read.

        """
        return self.path(path).read_text(errors="replace")

    def numbers(self, path: str, separator: str | None = None) -> dict[str, int]:
        """Return a file of names and numbers, one a line; see ``text``."""
        found = {}
        for line in self.text(path).splitlines():
            name, *values = line.replace(":", " ", 1).split(separator)
            if values and values[0].lstrip("-").isdigit():
                found[name] = int(values[0])
        return found

    def boot_time(self) -> int:
        """Return when the machine was started, in seconds since 1970.

        Raises:
            ScrapeError: the kernel does not say.

        """
        try:
            return self.numbers("/proc/stat")["btime"]
        except (OSError, KeyError) as error:
            raise ScrapeError(f"could not find btime in {self.path('/proc/stat')}") from error

    def processes(self) -> Iterator[int]:
        """Yield the ids of all processes."""
        with os.scandir(self.path("/proc")) as entries:
            yield from (int(entry.name) for entry in entries if entry.name.isdigit())

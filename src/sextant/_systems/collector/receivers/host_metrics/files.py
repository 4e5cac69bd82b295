"""Access to the host's ``/proc`` and ``/sys`` files, under a configurable root path."""

import os
from collections.abc import Iterator
from pathlib import Path

from sextant._systems.collector.receivers.scraping.controller import ScrapeError


class HostFiles:
    """Reads the host's files under ``root``."""

    def __init__(self, root: str = "") -> None:
        self.root = root.rstrip("/")

    def path(self, path: str) -> Path:
        """Return the location of a host path under ``root``."""
        return Path(f"{self.root}{path}")

    def text(self, path: str) -> str:
        """Read a host file as text, replacing invalid UTF-8. Carriage returns stay as they are.

        Raises:
            OSError: it cannot be read.

        """
        return self.path(path).read_bytes().decode(errors="replace")

    def numbers(self, path: str, separator: str | None = None) -> dict[str, int]:
        """Parse a host file of ``name value`` lines, such as /proc/meminfo, into a dict.

        Raises:
            OSError: the file cannot be read.

        """
        found = {}
        for line in self.text(path).splitlines():
            name, *values = line.replace(":", " ", 1).split(separator)
            if values and values[0].lstrip("-").isdigit():
                found[name] = int(values[0])
        return found

    def boot_time(self) -> int:
        """Return the host's boot time, in Unix seconds.

        Raises:
            ScrapeError: ``btime`` cannot be read from /proc/stat.

        """
        try:
            return self.numbers("/proc/stat")["btime"]
        except (OSError, KeyError) as error:
            raise ScrapeError(f"could not find btime in {self.path('/proc/stat')}") from error

    def processes(self) -> Iterator[int]:
        """Yield the ids of all processes."""
        with os.scandir(self.path("/proc")) as entries:
            yield from (int(entry.name) for entry in entries if entry.name.isdigit())

"""The scrape failure log (``scrape_failure_log_file``)."""

import logging
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

import orjson

from sextant._shared.foundation.clock import Clock


class FailureLogs:
    """Scrape failure log files, in JSON Lines. They are reopened on every reload, so that they can be rotated."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._files: dict[str, IO[bytes]] = {}

    def open(self, names: Iterable[str]) -> None:
        """Open the scrape failure log files at the paths ``names``, and close all others.

        Raises:
            OSError: one cannot be written; the old ones stay open.

        """
        opened: dict[str, IO[bytes]] = {}
        try:
            for name in set(filter(None, names)):
                opened[name] = Path(name).open("ab", buffering=0)  # noqa: SIM115 - open for as long as the jobs
        except OSError:
            for file in opened.values():
                file.close()
            raise
        self.close()
        self._files = opened

    def close(self) -> None:
        for file in self._files.values():
            file.close()
        self._files.clear()

    def writer(self, name: str, job: str) -> Callable[[str, str], None]:
        """Return a function ``(target, error)`` that logs a failed scrape of ``job`` to the file ``name``."""

        def failed(target: str, error: str) -> None:
            file = self._files.get(name)
            if file is None:
                return
            time = datetime.fromtimestamp(self._clock.now(), UTC).isoformat()
            entry = {"time": time, "level": "ERROR", "msg": error, "job_name": job, "target": target}
            try:
                file.write(orjson.dumps(entry) + b"\n")
            except OSError as exc:
                logging.getLogger("sextant.scrape").warning("%s: %s", name, exc)

        return failed

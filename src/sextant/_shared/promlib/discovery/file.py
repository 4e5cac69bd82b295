"""``file_sd_configs``: target groups from files, which are reloaded soon after they change."""

import asyncio
import logging
from collections.abc import Iterator
from glob import glob
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.registry import Factory, Stability
from sextant._shared.promlib.discovery.metrics import FILE_READ_ERRORS
from sextant._shared.promlib.discovery.settings import FileDiscovery
from sextant._shared.promlib.discovery.target_group import KIND, Publish, TargetGroup
from sextant._shared.promlib.discovery.target_group_json import TargetListError, gone, read_groups

LOOK_SECONDS: Final = 2.0
"""Polling interval for file changes. Files are also reread at every refresh interval."""
_PATH_LABEL: Final = "__meta_filepath"

type Stamp = tuple[int, int, int]

_LOGGER = logging.getLogger("sextant.scrape.discovery")


class FileDiscoverer:
    """Reads the files that match the patterns. An unreadable file keeps its previous targets."""

    def __init__(self, settings: FileDiscovery) -> None:
        self._settings = settings
        self._stamps: dict[str, Stamp] = {}
        self._sources: dict[str, list[str]] = {}

    async def run(self, publish: Publish, clock: Clock) -> None:
        """Poll the files and publish changed target groups, until cancelled."""
        interval = min(LOOK_SECONDS, self._settings.refresh_interval)
        read_all_at = 0.0
        async for attempt in every(interval, "file discovery", clock, _LOGGER, first_after=0):
            with attempt:
                if clock.monotonic() >= read_all_at:
                    self._stamps.clear()
                    read_all_at = clock.monotonic() + self._settings.refresh_interval
                groups = await asyncio.to_thread(lambda: list(self._changes()))
                if groups:
                    publish(groups)

    def _changes(self) -> Iterator[TargetGroup]:
        names = sorted({name for pattern in self._settings.files for name in glob(pattern)})  # noqa: PTH207 - it may be absolute
        for name in names:
            yield from self._read(name)
        for name in self._sources.keys() - set(names):
            self._stamps.pop(name, None)
            yield from gone(self._sources.pop(name), ())

    def _read(self, name: str) -> Iterator[TargetGroup]:
        path = Path(name)
        try:
            stat = path.stat()
            stamp = (stat.st_mtime_ns, stat.st_size, stat.st_ino)
            if self._stamps.get(name) == stamp:
                return
            self._stamps[name] = stamp
            is_yaml = path.suffix.lower() != ".json"
            groups = read_groups(
                path.read_bytes(), is_yaml=is_yaml, source=lambda place: f"{name}:{place}", labels={_PATH_LABEL: name}
            )
        except (OSError, TargetListError) as error:
            FILE_READ_ERRORS.inc()
            _LOGGER.error("Error reading file", extra={"path": name, "err": str(error)})  # noqa: TRY400 - no fault of the program
            return
        yield from groups
        yield from gone(self._sources.get(name, ()), groups)
        self._sources[name] = [group.source for group in groups]


FACTORY: Final = Factory(
    KIND, "file", FileDiscovery, lambda settings, _: FileDiscoverer(settings), stability=Stability.BETA
)

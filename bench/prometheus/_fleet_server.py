"""``python -m bench.prometheus._fleet_server HISTORIES ARGUMENTS``: Sextant, with the fleet's last scrapes in its head.

A server flushes its replayed WAL to a block, so a head as scraping leaves it can only be built in its own process.
"""

import heapq
import pickle
import runpy
import sys
from collections.abc import Sequence
from itertools import repeat
from pathlib import Path
from unittest.mock import patch

from bench.prometheus._fleet_samples import END, START, History
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core.options import MINUTE

_FLUSH_INTERVAL = 30 * MINUTE
HEAD_START = END - (END - START) % _FLUSH_INTERVAL


def scrape(storage: Storage, histories: Sequence[History], start: int, end: int) -> None:
    """Append the scrapes from ``start`` up to ``end`` in the order of their times."""
    targets = [zip(history.batches(start, end), repeat(storage.target(()))) for history in histories]
    for batch, sink in heapq.merge(*targets, key=lambda scraped: scraped[0].time):
        sink.write(batch)


async def write_blocks(data: Path, histories: Sequence[History]) -> None:
    """Store the scrapes before ``HEAD_START``, flushed as often as in a running server."""
    storage = Storage(data, Options())
    async with StandaloneHost("metrics") as host:
        await storage.start(host)
        for start in range(START, HEAD_START, _FLUSH_INTERVAL):
            scrape(storage, histories, start, start + _FLUSH_INTERVAL)
            await storage.write_blocks()
        await storage.stop()


def load(file: Path) -> list[History]:
    histories: list[History] = pickle.loads(file.read_bytes())
    return histories


def main() -> None:
    file, start = Path(sys.argv.pop(1)), Storage.start

    async def start_and_scrape(storage: Storage, host: Host) -> None:
        await start(storage, host)
        scrape(storage, load(file), HEAD_START, sys.maxsize)

    with patch.object(Storage, "start", start_and_scrape):
        runpy.run_module("sextant", run_name="__main__")


if __name__ == "__main__":
    main()

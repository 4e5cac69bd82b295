"""A process that stores samples until it is killed: ``python ingesting.py DIRECTORY``.

It prints the time of each scrape.
"""

import asyncio
import sys
from pathlib import Path

import numpy as np

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core.options import MINUTE

SERIES = tuple(labels_of({"__name__": "killed_total", "instance": str(number)}) for number in range(500))
OPTIONS = Options(retention_time=0, min_block_duration=2 * MINUTE, max_block_duration=10 * MINUTE)


async def main() -> None:
    clock = SystemClock()
    storage = Storage(Path(sys.argv[1]), OPTIONS)
    async with StandaloneHost("metrics", clock) as host:
        await storage.start(host)
        target = storage.target(())
        number = 0
        while True:
            time = int(clock.now() * 1000)
            target.write(Batch(time, SERIES, np.arange(len(SERIES)) + float(time)))
            sys.stdout.write(f"{time}\n")
            sys.stdout.flush()
            number += 1
            if number % 40 == 0:
                # heads become blocks, and blocks are joined, while samples come in
                host.spawn(storage.write_blocks(), name="blocks")
            await clock.sleep(0.005)


if __name__ == "__main__":
    asyncio.run(main())

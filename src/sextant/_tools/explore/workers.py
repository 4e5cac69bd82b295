"""Worker processes, each of which carries out one run at a time and keeps its imports and caches for the next.

They exchange pickles with their parent.
"""

import asyncio
import gc
import os
import pickle
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from sextant._cluster.serve import run_loop
from sextant._shared.foundation.children.processes import Child, started, temporary_directory
from sextant._shared.foundation.platform.launchers import temporary_variables
from sextant._tools.explore.connection import Connection, WorkerStartError, connect_to_explorer, connect_to_worker
from sextant._tools.explore.records import Record
from sextant._tools.explore.run import RunSpec, execute


class WorkerPool:
    """Starts a worker whenever none is free. The caller limits the number of concurrent runs."""

    def __init__(self, directory: Path, stack: AsyncExitStack) -> None:
        self._directory, self._stack = directory, stack
        self._log = directory / "workers.log"
        self._free: list[Connection] = []

    async def execute(self, spec: RunSpec) -> Record:
        try:
            reader, writer = self._free.pop() if self._free else await self._start()
            await _send(writer, spec)
            record: Record = await _receive(reader)
        except (asyncio.IncompleteReadError, ConnectionError) as error:
            reason = str(error) if isinstance(error, WorkerStartError) else "a worker process died"
            return Record(error=f"{reason}:\n{self._log.read_text(errors='replace')[-3000:]}")
        self._free.append((reader, writer))
        return record

    async def _start(self) -> Connection:
        # all temporary files are made inside ours, so they go even if a worker is killed
        environment = {**os.environ, **temporary_variables(self._directory)}
        argv = [sys.executable, "-P", "-m", __name__]

        async def start(stdin: int) -> Child:
            return await self._stack.enter_async_context(started(argv, environment, self._log, stdin=stdin))

        connection = self._stack.enter_context(ExitStack())  # closed after the worker has been killed
        reader, writer = await connect_to_worker(start)
        connection.callback(writer.close)
        return reader, writer


@asynccontextmanager
async def worker_pool() -> AsyncIterator[WorkerPool]:
    """Provide a pool. No process or file of its runs outlives the block."""
    with temporary_directory("sextant-") as directory:
        async with AsyncExitStack() as stack:
            yield WorkerPool(directory, stack)


async def _send(writer: asyncio.StreamWriter, message: object) -> None:
    data = pickle.dumps(message)
    writer.write(len(data).to_bytes(8) + data)
    await writer.drain()


async def _receive(reader: asyncio.StreamReader) -> Any:
    size = int.from_bytes(await reader.readexactly(8))
    return pickle.loads(await reader.readexactly(size))  # noqa: S301 - from our own process


async def _serve() -> int:
    reader, writer = await connect_to_explorer()
    gc.freeze()
    gc.set_threshold(50_000, 5, 2)  # a cluster's start allocates much and frees little
    while True:
        try:
            spec = await _receive(reader)
        except asyncio.IncompleteReadError:
            return 0
        await _send(writer, await execute(spec))


if __name__ == "__main__":
    sys.exit(run_loop(_serve()))

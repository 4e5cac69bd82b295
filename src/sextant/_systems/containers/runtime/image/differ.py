"""Applying layers to directories."""

import asyncio
import contextlib
import os
import sys
from asyncio.subprocess import Process
from pathlib import Path
from typing import NamedTuple, override

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import ImageError, InternalError

SPARE_SECONDS = 300.0
_WORKER = "sextant._systems.containers.runtime.unpack.worker"
_RESULT_BYTES = 1 << 30


class Download(NamedTuple):
    """A blob download in progress. Its temporary ``ingest`` file is renamed when it reaches ``size`` bytes."""

    ingest: Path
    size: int


class Differ:
    """Unpacks layers in parallel, each in a worker process with reduced privileges."""

    def __init__(self) -> None:
        self._workers = asyncio.Semaphore(max(2, os.cpu_count() or 1))

    async def apply(self, blob: Path, target: Path, diff_id: str, download: Download | None = None) -> JSONObject:
        """Unpack the layer ``blob`` into the empty ``target``; return its ``size`` and ``implied`` directories.

        The result is in overlayfs format. Implied directories are parents that have no entry of their own in the
        archive. With ``download``, the blob is read while it is still downloading.

        Raises:
            ImageError: the layer is damaged, or does not have the digest ``diff_id`` when uncompressed.

        """
        request: JSONObject = {"blob": str(blob), "target": str(target), "diffID": diff_id}
        if download:
            request |= {"ingest": str(download.ingest), "size": download.size}
        async with self._workers:
            worker = await self._take_worker()
            try:
                result = await _unpack(worker, request)
            except BaseException:
                await _end(worker)
                raise
            await self._put_back(worker, is_pull=download is not None)
        return result

    async def _take_worker(self) -> Process:
        pipe = asyncio.subprocess.PIPE
        command = (sys.executable, "-P", "-m", _WORKER)
        return await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe, stderr=pipe, limit=_RESULT_BYTES)

    async def _put_back(self, worker: Process, *, is_pull: bool) -> None:
        del is_pull
        await _end(worker)


class WarmDiffer(Differ):
    """Keeps the worker of a built or loaded layer for a while, as its start takes longer than an edit's layer does."""

    def __init__(self, host: Host) -> None:
        super().__init__()
        self._host = host
        self._spare: Process | None = None
        self._is_taken = asyncio.Event()

    async def close(self) -> None:
        if spare := self._take_spare():
            await _end(spare)

    def _take_spare(self) -> Process | None:
        spare, self._spare = self._spare, None
        self._is_taken.set()
        return spare

    @override
    async def _take_worker(self) -> Process:
        spare = self._take_spare()
        return spare if spare and spare.returncode is None else await super()._take_worker()

    @override
    async def _put_back(self, worker: Process, *, is_pull: bool) -> None:
        if is_pull or self._spare:
            await _end(worker)
            return
        self._spare = worker
        self._is_taken = asyncio.Event()
        self._host.spawn(self._close_unless(self._is_taken), name="spare unpack worker")

    async def _close_unless(self, is_taken: asyncio.Event) -> None:
        await first_of(is_taken.wait(), self._host.clock.sleep(SPARE_SECONDS))
        if not is_taken.is_set():
            await self.close()


async def _unpack(worker: Process, request: JSONObject) -> JSONObject:
    assert worker.stdin is not None
    assert worker.stdout is not None
    worker.stdin.write(orjson.dumps(request) + b"\n")
    if not (line := await worker.stdout.readline()).endswith(b"\n"):
        _, err = await worker.communicate()
        name = Path(request["blob"]).name
        raise InternalError(f"unpacking {name} failed: {err.decode(errors='replace').strip()[-400:]}")
    result: JSONObject = orjson.loads(line)
    if "error" in result:
        kind = ImageError if result["kind"] == "image" else InternalError
        raise kind(f"{result['error']} (layer {request['diffID']})")
    return result


async def _end(worker: Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        worker.kill()
    await worker.wait()

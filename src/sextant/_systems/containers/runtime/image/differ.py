"""Applying layers to directories."""

import asyncio
import os
import sys
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import ImageError, InternalError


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
        async with self._workers:
            return await run_unpack_worker(blob, target, diff_id, download)


async def run_unpack_worker(blob: Path, target: Path, diff_id: str, download: Download | None = None) -> dict[str, Any]:
    """Unpack the layer ``blob`` into ``target`` in a worker process, verifying its uncompressed digest ``diff_id``.

    With ``download``, the blob is read while it is still downloading. Return the layer's ``size`` and its ``implied``
    directories, which have no tar entry.
    """
    request: JSONObject = {"blob": str(blob), "target": str(target), "diffID": diff_id}
    if download:
        request |= {"ingest": str(download.ingest), "size": download.size}
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",
        "-m",
        "sextant._systems.containers.runtime.unpack.worker",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        out, err = await process.communicate(orjson.dumps(request))
    except BaseException:
        if process.returncode is None:
            process.kill()
        await process.wait()
        raise
    if process.returncode or not out:
        raise InternalError(f"unpacking {blob.name} failed: {err.decode(errors='replace').strip()[-400:]}")
    result: dict[str, Any] = orjson.loads(out)
    if "error" in result:
        kind = ImageError if result["kind"] == "image" else InternalError
        raise kind(f"{result['error']} (layer {diff_id})")
    return result

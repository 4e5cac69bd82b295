"""Keeps the verified modules of WasmPlugins on disk, for a restart while their source is down."""

import gzip
import logging
import zlib
from collections.abc import Callable, Iterable
from hashlib import sha256
from pathlib import Path

import orjson

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._systems.mesh.model.wasm_modules import ModuleRequest

logger = logging.getLogger("sextant.mesh")


class ModuleCache:
    """A file for each request, and so for one plugin's UID. Its own failures are logged and fail no plugin.

    ``is_synced`` tells whether all plugins are known. Until then nothing is pruned.
    """

    def __init__(self, directory: Path, is_synced: Callable[[], bool]) -> None:
        self._directory = directory / "wasm.v1"
        self._is_synced = is_synced

    def read(self, request: ModuleRequest) -> bytes | None:
        try:
            return gzip.decompress(self._path(request).read_bytes())
        except FileNotFoundError:
            return None
        except (OSError, EOFError, zlib.error) as error:
            logger.warning("cannot read the kept copy of %s: %s", request.url, error)
            return None

    def write(self, request: ModuleRequest, code: bytes) -> None:
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomic(self._path(request), gzip.compress(code, compresslevel=1))
        except OSError as error:
            logger.warning("cannot keep a copy of %s: %s", request.url, error)

    def discard(self, request: ModuleRequest) -> None:
        _delete(self._path(request))

    def prune(self, wanted: Iterable[ModuleRequest]) -> None:
        if self._is_synced():
            for path in set(self._directory.glob("*.wasm.gz")).difference(map(self._path, wanted)):
                _delete(path)

    def _path(self, request: ModuleRequest) -> Path:
        return self._directory / f"{sha256(orjson.dumps(list(request))).hexdigest()}.wasm.gz"


def _delete(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        logger.warning("cannot delete a kept module: %s", error)

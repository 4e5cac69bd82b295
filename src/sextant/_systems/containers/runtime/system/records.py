"""The runtime's metadata store: one file per image, sandbox and container record.

Promises: records are written atomically; a corrupt file is set aside and logged. Does not: query, or keep history.
"""

import logging
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._systems.containers.runtime.errors import InternalError

logger = logging.getLogger("sextant.runtime.records")


def read_records(directory: Path) -> Iterator[dict[str, Any]]:
    """Yield the intact records of a store that another process may be changing, without touching it."""
    for path in presence.entries(directory, "*.json"):
        try:
            document = orjson.loads(path.read_bytes())
        except FileNotFoundError, orjson.JSONDecodeError:
            continue
        yield document


class RecordStore:
    """Records of one kind, by key. With ``is_durable`` they survive a power loss, otherwise only a process crash.

    Records of running containers need not be durable, since the containers do not survive a reboot either.
    """

    def __init__(self, directory: Path, *, is_durable: bool) -> None:
        self.directory = directory
        self._is_durable = is_durable
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)

    def load(self) -> Iterator[tuple[str, dict[str, Any]]]:
        for path in presence.entries(self.directory, "*.json"):
            try:
                document = orjson.loads(path.read_bytes())
            except orjson.JSONDecodeError as problem:
                logger.warning("record %s is damaged and set aside: %s", path, problem)
                path.rename(path.with_suffix(".damaged"))
                continue
            yield path.stem.replace("-", ":", 1) if path.stem.startswith("sha256-") else path.stem, document

    def put(self, key: str, document: dict[str, Any]) -> None:
        path, data = self._path(key), orjson.dumps(document)
        if self._is_durable:
            write_atomic(path, data)
            return
        temporary = path.with_suffix(".new")
        temporary.write_bytes(data)
        temporary.replace(path)

    def delete(self, key: str) -> None:
        self._path(key).unlink(missing_ok=True)
        self._path(key).with_suffix(".new").unlink(missing_ok=True)

    def discard_debris(self) -> None:
        """Delete half-written record files, and the corrupt ones that ``load`` set aside."""
        for path in (*self.directory.glob("*.new"), *self.directory.glob("*.damaged")):
            path.unlink()

    def _path(self, key: str) -> Path:
        name = key.replace(":", "-")
        if os.sep in name or name.startswith("."):
            raise InternalError(f"record key {key!r} is not a file name")
        return self.directory / f"{name}.json"

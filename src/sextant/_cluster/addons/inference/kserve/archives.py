"""Models that are downloaded as a zip or tar.gz archive, which KServe unpacks."""

import io
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from sextant._cluster.addons.inference.errors import InferenceError

MAX_ENTRIES = 10_000
_ZIP, _GZIP = b"PK\x03\x04", b"\x1f\x8b"
_PIECE_BYTES = 1 << 20


def is_archive(data: bytes) -> bool:
    return data.startswith((_ZIP, _GZIP))


def unpack(data: bytes, folder: Path, max_bytes: int) -> None:
    """Extract the regular files of a zip or tar.gz archive into ``folder``, at most ``max_bytes`` in total.

    Nothing is written outside the folder.
    """
    written = 0
    try:
        for number, (name, content) in enumerate(_entries(data)):
            if number >= MAX_ENTRIES:
                raise InferenceError(f"the archive has more than {MAX_ENTRIES} entries")
            if ".." in name.split("/"):
                raise InferenceError(f"{name!r:.200} leads out of its archive")
            if content is None:
                continue
            path = folder / name.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            with content, path.open("wb") as file:
                while piece := content.read(_PIECE_BYTES):
                    if (written := written + file.write(piece)) > max_bytes:
                        raise InferenceError(f"the archive holds more than {max_bytes} bytes")
    except (tarfile.TarError, zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError) as error:
        raise InferenceError(f"cannot unpack the archive: {error}") from error


def _entries(data: bytes) -> Iterator[tuple[str, IO[bytes] | None]]:
    if data.startswith(_ZIP):
        with zipfile.ZipFile(io.BytesIO(data)) as zipped:
            yield from (
                (member.filename, None if member.is_dir() else zipped.open(member)) for member in zipped.infolist()
            )
    else:
        with tarfile.open(fileobj=io.BytesIO(data)) as tar:
            yield from ((member.name, tar.extractfile(member) if member.isfile() else None) for member in tar)

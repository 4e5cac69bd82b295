"""The unpack worker: a process for a layer at a time, so that parsing runs beside the daemon with few capabilities.

For each line of JSON on standard input, it writes a line with the result or ``{"error": …}`` to standard output.
"""

import ctypes
import os
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._systems.containers.runtime.errors import ImageError
from sextant._systems.containers.runtime.unpack.layer import LayerApplier, UnpackLimits
from sextant._systems.containers.runtime.unpack.stream import HashedStream, follow_pieces

# CHOWN, DAC_OVERRIDE, FOWNER, FSETID, MKNOD, SETFCAP, and SYS_ADMIN for trusted.* attributes
_KEPT_CAPABILITIES = (0, 1, 3, 4, 27, 31, 21)
_CAPABILITY_VERSION_3 = 0x20080522


def unpack_layer(blob: Path, target: Path, diff_id: str, pieces: Iterator[bytes] | None = None) -> dict[str, Any]:
    """Unpack the layer ``blob`` into the empty directory ``target``, and verify its uncompressed digest ``diff_id``.

    If ``pieces`` is given, it supplies the blob's bytes instead of the file. Return the layer's ``size`` and its
    ``implied`` directories, which have no tar entry.
    """
    stream = HashedStream(blob, pieces)
    try:
        source = ByteSource(iter(stream))
        with LayerApplier(target, UnpackLimits()) as applier:
            applied = applier.apply(TarReader(source))
        source.drain()
        if stream.digest() != diff_id:
            raise ImageError(f"layer: its uncompressed digest is {stream.digest()}, the image config says {diff_id}")
    finally:
        stream.stop()
    sync_file_system(target)
    return {"entries": applied.entries, "size": applied.size, "implied": applied.implied}


def sync_file_system(path: Path) -> None:
    """Flush the layer with one syncfs(2): after a power cut a committed snapshot must not hold empty files."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(path))
    finally:
        os.close(descriptor)


def drop_capabilities() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    mask = sum(1 << number for number in _KEPT_CAPABILITIES)
    header = struct.pack("<II", _CAPABILITY_VERSION_3, 0)
    low, high = mask & 0xFFFFFFFF, mask >> 32
    data = struct.pack("<6I", low, low, 0, high, high, 0)
    libc.capset(header, data)  # without root there is nothing to drop, and the call may fail


def _answer(request: dict[str, Any]) -> dict[str, Any]:
    blob = Path(request["blob"])
    pieces = follow_pieces(blob, Path(request["ingest"]), request["size"]) if "ingest" in request else None
    try:
        return unpack_layer(blob, Path(request["target"]), request["diffID"], pieces)
    except ImageError as problem:
        return {"error": str(problem), "kind": "image"}
    except OSError as problem:
        return {"error": f"{problem.strerror}: {problem.filename or request['target']}", "kind": "system"}


def main() -> int:
    drop_capabilities()
    for line in sys.stdin.buffer:
        sys.stdout.buffer.write(orjson.dumps(_answer(orjson.loads(line)), option=orjson.OPT_APPEND_NEWLINE))
        sys.stdout.buffer.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())

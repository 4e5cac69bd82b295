"""The modules of a Go program, read from its build information as ``go version -m`` does. It needs Go 1.18 or newer."""

import mmap
import shutil
import tempfile
from typing import IO

from sextant._shared.images.sbom.packages import Package

_ELF, _MAGIC = b"\x7fELF", b"\xff Go buildinf:"
_ALIGNMENT, _HEADER_BYTES, _FLAGS_OFFSET, _INLINE = 16, 32, 15, 0x2
_SENTINEL_BYTES = 16
_MAX_STRING_BYTES = 4 << 20


def go_packages(program: IO[bytes]) -> list[Package]:
    """Return the standard library and the dependencies of a Go program; an empty list for any other file."""
    if program.read(len(_ELF)) != _ELF:
        return []
    with tempfile.TemporaryFile() as copy:
        copy.write(_ELF)
        shutil.copyfileobj(program, copy)
        copy.flush()
        with mmap.mmap(copy.fileno(), 0, access=mmap.ACCESS_READ) as data:
            version, modules = _build_info(data)
    if not version:
        return []
    found = [Package("golang", "stdlib", version.split()[0].removeprefix("go"), "BSD-3-Clause")]
    for line in modules.split("\n"):
        match line.split("\t"):
            case ["mod" | "dep", name, module_version, *_]:
                found.append(Package("golang", name, module_version))
            case ["=>", name, module_version, *_] if len(found) > 1:
                is_directory = name.startswith((".", "/"))
                found[-1] = Package("golang", found[-1].name if is_directory else name, module_version)
    return found


def _build_info(data: mmap.mmap) -> tuple[str, str]:
    """Return the toolchain's version and the module list. A program that reads build information has the magic too."""
    start = -1
    while (start := data.find(_MAGIC, start + 1)) >= 0:
        header = data[start : start + _HEADER_BYTES]
        if start % _ALIGNMENT or len(header) < _HEADER_BYTES or not header[_FLAGS_OFFSET] & _INLINE:
            continue
        version, after = _string(data, start + _HEADER_BYTES, 256)
        if version.startswith((b"go1", b"devel ")):
            modules = _string(data, after, _MAX_STRING_BYTES)[0][_SENTINEL_BYTES:-_SENTINEL_BYTES]
            return version.decode(errors="replace"), modules.decode(errors="replace")
    return "", ""


def _string(data: mmap.mmap, start: int, limit: int) -> tuple[bytes, int]:
    """Read a string with a varint length; return it and the offset after it. One beyond ``limit`` is empty."""
    length = 0
    for index, byte in enumerate(data[start : start + 4]):
        length |= (byte & 0x7F) << 7 * index
        if byte < 0x80 and length <= limit:
            return data[start + index + 1 : start + index + 1 + length], start + index + 1 + length
        if byte < 0x80:
            break
    return b"", start

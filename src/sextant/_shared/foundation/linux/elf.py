"""What a program needs in order to start: the loader that its ELF header names, and the files that ``ldd`` lists."""

import os
import re
import struct
from pathlib import Path

_MAGIC = b"\x7fELF"
_PT_INTERP = 3
_BYTE_ORDERS = {1: "<", 2: ">"}
_LAYOUTS = {1: ("22xI12xH", "II8xI12x"), 2: ("26xQ16xH", "I4xQ16xQ16x")}
"""For 32 and 64 bits: the place and number of the program headers, and each one's type, offset and size."""
_MAX_PATH_BYTES = 4096
_LISTED = re.compile(r"^\t(?:(\S+) => )?(/.*) \(0x[0-9a-f]+\)$", re.MULTILINE)


def is_elf(file: Path) -> bool:
    with file.open("rb") as start:
        return start.read(len(_MAGIC)) == _MAGIC


def loader_of(program: Path) -> str:
    """Return the path of a program's dynamic loader; "" for a static program, and for a file that is no program."""
    with program.open("rb") as file:
        try:
            magic, bits, order = struct.unpack("4sBB", file.read(6))
            header, segment = (struct.Struct(_BYTE_ORDERS[order] + layout) for layout in _LAYOUTS[bits])
            table, count = header.unpack(file.read(header.size))
            if magic != _MAGIC:
                return ""
            file.seek(table)
            for kind, offset, size in segment.iter_unpack(file.read(count * segment.size)):
                if kind == _PT_INTERP:
                    file.seek(offset)
                    return os.fsdecode(file.read(min(size, _MAX_PATH_BYTES)).rstrip(b"\0"))
        except KeyError, ValueError, struct.error:
            return ""
    return ""


def is_static_program(path: Path) -> bool:
    """Whether ``path`` is an ELF program that needs no dynamic loader."""
    return path.is_file() and is_elf(path) and not loader_of(path)


def parse_ldd(listing: str) -> list[tuple[str, str]]:
    """Return, sorted, the name by which each file is asked for and the path at which this machine has it.

    The loader's name is an absolute path. It differs from the second path on some distributions, such as Arch.
    """
    return sorted({(name or path, path) for name, path in _LISTED.findall(listing)})

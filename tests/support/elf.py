"""The headers of ELF programs."""

import struct


def program_with(loader: bytes, bits: int = 64, order: str = "<") -> bytes:
    """Return a program with one segment, which names ``loader``. Without one, it is a static program."""
    kind, size = 3 if loader else 1, len(loader) + 1
    identification = struct.pack("4sBB10x", b"\x7fELF", bits // 32, 1 if order == "<" else 2)
    if bits == 64:
        header = struct.pack(f"{order}16xQ14xHH6x", 64, 56, 1)
        segment = struct.pack(f"{order}IIQQQQQQ", kind, 4, 120, 0, 0, size, size, 1)
    else:
        header = struct.pack(f"{order}12xI10xHH6x", 52, 32, 1)
        segment = struct.pack(f"{order}8I", kind, 84, 0, 0, size, size, 4, 1)
    return identification + header + segment + loader + b"\0"

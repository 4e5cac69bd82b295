"""Writing a member's data to a file."""

import os
from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.tar.entries import Entry


def write_data(file: int, entry: Entry, parts: Callable[[int], Iterator[memoryview]]) -> None:
    """Fill an empty file, with its holes. ``parts`` yields as many further bytes of the member as it is asked for."""
    extents = [(0, entry.size)]
    if entry.sparse is not None:
        extents = entry.sparse
        os.ftruncate(file, entry.real_size)
    for start, length in extents:
        if start:
            os.lseek(file, start, os.SEEK_SET)
        for part in parts(length):
            written = 0
            while written < len(part):
                written += os.write(file, part[written:])

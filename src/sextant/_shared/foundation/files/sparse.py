"""Finding the data of a sparse file."""

import errno
import os


def data_extents(descriptor: int, size: int) -> list[tuple[int, int]]:
    """Return the offset and length of each part of a file's first ``size`` bytes that is not a hole.

    On a file system that does not know holes, that is the whole file. The descriptor's position is changed.
    """
    extents, offset = [], 0
    while offset < size:
        try:
            start = os.lseek(descriptor, offset, os.SEEK_DATA)
            offset = min(os.lseek(descriptor, start, os.SEEK_HOLE), size)
        except OSError as error:
            if error.errno == errno.ENXIO:  # only a hole follows
                break
            if error.errno not in (errno.EINVAL, errno.ENOTSUP):
                raise
            return [(0, size)]
        if start < offset:
            extents.append((start, offset - start))
    return extents

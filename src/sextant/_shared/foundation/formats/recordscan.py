"""Recovery scan of a checksummed log segment: finds the intact records before, between and after damaged bytes."""

from collections.abc import Callable, Iterator


def intact_records[R](
    data: bytes,
    start: int,
    mark: bytes,
    read: Callable[[int], R | None],
    end_of: Callable[[R], int],
    *,
    mark_offset: int = 0,
) -> Iterator[R]:
    """Yield the intact records of a log segment from the offset ``start`` on, skipping damaged bytes.

    Every record has the magic bytes ``mark`` at ``mark_offset``; after damage, the scan resumes at the next ``mark``.
    ``read`` returns the record at a position, or None if its checksum fails, and ``end_of`` the position after a
    record. The contents of an intact record are never searched, so a record that is stored inside one is not yielded.
    """
    position = start
    while 0 <= position < len(data):
        record = read(position)
        if record is None:
            position = data.find(mark, position + mark_offset + 1) - mark_offset
        else:
            yield record
            position = end_of(record)

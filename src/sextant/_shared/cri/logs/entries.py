"""The entries of a CRI log. Each is one line of the file: ``RFC3339Nano stdout|stderr F|P TEXT``.

The tag ``F`` ends a line of the container's output. ``P`` marks a part of one: the runtime splits long lines, and the
last output of a container may lack its line feed.
"""

type Entry = list[bytes]
"""Time, stream, tag and text. A named tuple would take longer to make than the parsing does."""

FULL, PARTIAL = b"F", b"P"


def parse_entry(line: bytes) -> Entry | None:
    """Split a line into its four fields. Return None if some are missing, as after a power loss."""
    fields = line.split(b" ", 3)
    return fields if len(fields) == 4 else None


def is_partial(line: bytes) -> bool:
    """Whether an entry is continued by a later one."""
    entry = parse_entry(line + b" ")
    return entry is not None and entry[2] == PARTIAL

"""Finds the samples in Prometheus' WAL records. Each begins where the last one ends, so numpy cannot do this.

The module is meant to be compiled by mypyc, where ``i64`` is a machine integer, and also runs as it is.
"""

from librt.strings import BytesWriter, write_i64_le
from mypy_extensions import i64


def sample_offsets(data: bytes, at: i64, end: i64) -> bytes:
    """Return where the samples from ``at`` up to ``end`` begin, as little-endian 64-bit integers.

    A sample is two varints and eight bytes. ``data`` must end with two zero bytes, beyond ``end``.

    Raises:
        ValueError: the last sample is not whole.

    """
    offsets = BytesWriter()
    while at < end:
        write_i64_le(offsets, at)
        while data[at] >= 0x80:
            at += 1
        at += 1
        while data[at] >= 0x80:
            at += 1
        at += 9
    if at != end:
        raise ValueError("a record of samples ends within a sample")
    return offsets.getvalue()

"""Revisions with so many changes that the store's log needs overflow rows, and so segments of version 2."""

import os

from sextant._systems.etcd.disk.segment import OVERFLOW_VERSION, open_segment
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from sextant._systems.etcd.mvcc import MAX_SUB

MANY_KEYS = [b"many/%04d" % number for number in range(MAX_SUB + 20)]
READ_MANY = RangeRequest(b"many/", b"many0")
DELETE_MANY = DeleteRangeRequest(b"many/", b"many0")
READ_AT_OVERFLOW = RangeRequest(MANY_KEYS[MAX_SUB - 2], b"many0", limit=4)
"""Two ordinary rows and two overflow rows, with a count of all up to the last."""
_BRANCH = 20


def put_many(value):
    """Return a transaction that sets all of ``MANY_KEYS``. It is nested, to stay within ``--max-txn-ops``."""
    operations = tuple(PutRequest(key, value) for key in MANY_KEYS)
    while len(operations) > 1:
        starts = range(0, len(operations), _BRANCH)
        operations = tuple(TxnRequest(success=operations[start : start + _BRANCH]) for start in starts)
    return operations[0]


def overflow_segments(directory):
    """Return the headers of a stopped store's segments of version 2."""
    segments = (open_segment(path, os.O_RDONLY) for path in directory.glob("*.log"))
    return [segment.header for segment in segments if segment.version == OVERFLOW_VERSION]

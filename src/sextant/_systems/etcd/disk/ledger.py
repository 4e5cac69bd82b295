"""The ledger: the store's metadata outside the key space, namely integer settings, leases and named documents.

It is small, so every log segment starts with a full copy.
"""

import os

import msgspec

from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.log import LogBatch


class LedgerChange(msgspec.Struct, array_like=True, frozen=True):
    """A change to the store's metadata, as recorded in one log frame. With ``is_whole``, it replaces all metadata."""

    granted: list[tuple[int, int]] = []
    revoked: list[int] = []
    meta: dict[str, int] = {}
    documents: dict[str, bytes] = {}
    is_whole: bool = False


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(LedgerChange)


class Ledger:
    """The store's metadata outside the key space, in memory: integer settings, leases and named documents."""

    def __init__(self) -> None:
        self.leases: dict[int, int] = {}
        self.meta: dict[str, int] = {}
        self.documents: dict[str, bytes] = {}

    def apply(self, change: LedgerChange) -> None:
        if change.is_whole:
            self.leases, self.meta, self.documents = {}, {}, {}
        self.leases |= change.granted
        for lease in change.revoked:
            self.leases.pop(lease, None)
        self.meta |= change.meta
        self.documents |= change.documents

    def encode(self) -> bytes:
        """Encode the metadata as a full replacement."""
        return _ENCODER.encode(LedgerChange(list(self.leases.items()), [], self.meta, self.documents, is_whole=True))


def new_identity() -> dict[str, int]:
    """Return a random cluster id and member id for a new store."""
    return {name: int.from_bytes(os.urandom(8), "big") >> 1 for name in ("cluster_id", "member_id")}


def change_of(batch: LogBatch) -> LedgerChange | None:
    if not (batch.granted or batch.revoked or batch.meta or batch.documents):
        return None
    return LedgerChange(batch.granted, batch.revoked, batch.meta, batch.documents)


def encode_change(change: LedgerChange) -> bytes:
    return _ENCODER.encode(change)


def decode_change(data: bytes) -> LedgerChange:
    try:
        return _DECODER.decode(data)
    except msgspec.DecodeError as exc:
        raise CorruptLogError(f"not a change of leases or settings: {exc}") from exc

"""Identity hashes of resources, scopes and series."""

from collections.abc import Iterable
from hashlib import blake2b
from typing import Any


def identity(attributes: Iterable[Any], *others: str | int) -> bytes:
    """Return a 16-byte identity hash of OTLP attributes, regardless of their order, and of the values ``others``."""
    digest = blake2b(digest_size=16)
    parts = sorted(pair.SerializeToString(deterministic=True) for pair in attributes)
    for part in [*parts, *(f"{type(other).__name__}{other}".encode() for other in others)]:
        digest.update(len(part).to_bytes(4, "little") + part)
    return digest.digest()

"""The symbol table, which interns label names and values as integer IDs."""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, Protocol

import numpy as np
from numpy.typing import NDArray

_HASHER: Final = blake2b(digest_size=8)
_TEXTS_AT_ONCE: Final = 4096


def _digest(text: str) -> bytes:
    hasher = _HASHER.copy()  # quicker than making one
    hasher.update(text.encode("utf-8", "surrogatepass"))
    return hasher.digest()


def hash_text(text: str) -> int:
    """Return a 64-bit hash that is stable across processes."""
    return int.from_bytes(_digest(text), "little")


class SymbolTable(Protocol):
    """The read interface of a symbol table, which maps label names and values to integer IDs."""

    def __len__(self) -> int: ...

    def find(self, text: str) -> int | None:
        """Return a string's symbol ID, or None if it is not in the table."""
        ...

    def text(self, number: int) -> str: ...

    def texts(self, numbers: Sequence[int]) -> list[str]: ...

    def hashes(self) -> NDArray[np.uint64]:
        """Return the symbols' hashes by ID. The array may be longer than the table."""
        ...


def text_set(symbols: SymbolTable, numbers: NDArray[np.uint32]) -> set[str]:
    """Return the texts of some symbols, in steps that do not keep the interpreter's lock for long."""
    found: set[str] = set()
    for first in range(0, len(numbers), _TEXTS_AT_ONCE):
        found.update(symbols.texts(numbers[first : first + _TEXTS_AT_ONCE].tolist()))
    return found


class Symbols:
    """An append-only symbol table. One thread writes; others may read."""

    __slots__ = ("_hashes", "_ids", "_texts")

    def __init__(self) -> None:
        self._texts: list[str] = []
        self._ids: dict[str, int] = {}
        self._hashes = np.zeros(256, np.uint64)

    def __len__(self) -> int:
        return len(self._texts)

    def find(self, text: str) -> int | None:
        return self._ids.get(text)

    def text(self, number: int) -> str:
        return self._texts[number]

    def texts(self, numbers: Sequence[int]) -> list[str]:
        return list(map(self._texts.__getitem__, numbers))

    def since(self, number: int) -> list[str]:
        """Return the symbols from ID ``number`` on."""
        return self._texts[number:]

    def hashes(self) -> NDArray[np.uint64]:
        return self._hashes

    def add(self, texts: Sequence[str]) -> list[int]:
        """Return the ID of each string, adding new ones."""
        ids = self._ids
        if new := [text for text in dict.fromkeys(texts) if text not in ids]:
            ids.update(zip(new, self._extend(new), strict=True))
        return list(map(ids.__getitem__, texts))

    def skip(self, count: int) -> None:
        """Reserve ``count`` IDs for symbols lost to WAL corruption.

        They read as ``""``, which is never a label value.
        """
        self._extend([""] * count)

    def _extend(self, texts: list[str]) -> range:
        first, end = len(self._texts), len(self._texts) + len(texts)
        while end > len(self._hashes):
            self._hashes = np.concatenate((self._hashes, np.zeros_like(self._hashes)))
        digests = [_digest(text) if text else bytes(8) for text in texts]
        self._hashes[first:end] = np.frombuffer(b"".join(digests), "<u8")
        self._texts += texts
        return range(first, end)

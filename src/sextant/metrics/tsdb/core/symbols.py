"""The symbol table, which interns label names and values as integer IDs."""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Protocol

import numpy as np
from numpy.typing import NDArray


def hash_text(text: str) -> int:
    """Return a 64-bit hash that is stable across processes."""
    return int.from_bytes(blake2b(text.encode("utf-8", "surrogatepass"), digest_size=8).digest(), "little")


class SymbolTable(Protocol):
    """The read interface of a symbol table, which maps label names and values to integer IDs."""

    def __len__(self) -> int: ...

    def find(self, text: str) -> int | None:
        """Return a string's symbol ID, or None if it is not in the table."""
        ...

    def text(self, number: int) -> str: ...

    def hashes(self) -> NDArray[np.uint64]:
        """Return the symbols' hashes by ID. The array may be longer than the table."""
        ...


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

    def since(self, number: int) -> list[str]:
        """Return the symbols from ID ``number`` on."""
        return self._texts[number:]

    def hashes(self) -> NDArray[np.uint64]:
        return self._hashes

    def add(self, texts: Sequence[str]) -> list[int]:
        """Return the ID of each string, adding new ones."""
        ids = self._ids
        for text in dict.fromkeys(texts):
            if text not in ids:
                ids[text] = self._append(text)
        return list(map(ids.__getitem__, texts))

    def skip(self, count: int) -> None:
        """Reserve ``count`` IDs for symbols lost to WAL corruption.

        They read as ``""``, which is never a label value.
        """
        for _ in range(count):
            self._append("")

    def _append(self, text: str) -> int:
        symbol_id = len(self._texts)
        if symbol_id == len(self._hashes):
            self._hashes = np.concatenate((self._hashes, np.zeros_like(self._hashes)))
        self._hashes[symbol_id] = hash_text(text) if text else 0
        self._texts.append(text)
        return symbol_id

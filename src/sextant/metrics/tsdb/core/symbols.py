"""Texts as numbers: the names and values of labels, each stored once."""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Protocol

import numpy as np
from numpy.typing import NDArray


def hash_text(text: str) -> int:
    """Return 64 bits that are the same in every process."""
    return int.from_bytes(blake2b(text.encode("utf-8", "surrogatepass"), digest_size=8).digest(), "little")


class SymbolTable(Protocol):
    """What selection needs to know of texts."""

    def __len__(self) -> int: ...

    def find(self, text: str) -> int | None:
        """Return the text's number, None if no label has it."""
        ...

    def text(self, number: int) -> str: ...

    def hashes(self) -> NDArray[np.uint64]:
        """Return the texts' hashes by number; there may be more than texts."""
        ...


class Symbols:
    """A growing table. What a reader has seen of it stays; one thread writes."""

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
        """Return the texts from ``number`` on."""
        return self._texts[number:]

    def hashes(self) -> NDArray[np.uint64]:
        return self._hashes

    def add(self, texts: Sequence[str]) -> list[int]:
        """Return the number of each text; new ones get the next numbers."""
        ids = self._ids
        for text in dict.fromkeys(texts):
            if text not in ids:
                ids[text] = self._append(text)
        return list(map(ids.__getitem__, texts))

    def skip(self, count: int) -> None:
        """Take ``count`` numbers for texts that are lost; they read as ``""``, which no label has as its value."""
        for _ in range(count):
            self._append("")

    def _append(self, text: str) -> int:
        number = len(self._texts)
        if number == len(self._hashes):
            self._hashes = np.concatenate((self._hashes, np.zeros_like(self._hashes)))
        self._hashes[number] = hash_text(text) if text else 0
        self._texts.append(text)
        return number

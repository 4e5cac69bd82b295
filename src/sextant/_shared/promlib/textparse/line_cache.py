"""A cache of the previous scrape's lines, used to detect quickly that only the values have changed."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import reduce
from operator import iadd
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.textparse.columns import Integers

type Mask = NDArray[np.bool_]

PIECE_BYTES: Final = 256 * 1024
"""Bytes parsed at once: this fits the CPU cache and takes about a millisecond."""

NEWLINE: Final = 10


@dataclass(slots=True)
class Piece:
    """A chunk of a scrape response that consists of whole lines."""

    data: NDArray[np.uint8]
    begins: Integers
    ends: Integers
    """The offsets of the newlines."""

    def __len__(self) -> int:
        return len(self.ends)


def pieces(body: bytes) -> Iterator[Piece]:
    """Split a newline-terminated body into pieces of whole lines."""
    start = 0
    while start < len(body):
        end = body.find(b"\n", min(start + PIECE_BYTES, len(body) - 1)) + 1
        data = np.frombuffer(body, dtype=np.uint8, count=end - start, offset=start)
        ends = np.flatnonzero(data == NEWLINE)
        begins = np.empty_like(ends)
        begins[0] = 0
        np.add(ends[:-1], 1, out=begins[1:])
        yield Piece(data, begins, ends)
        start = end


def value_places(piece: Piece, lengths: Integers, are_samples: NDArray[np.bool_]) -> Mask | None:
    """Return a mask of all bytes of the sample values in a chunk of lines, including their newlines.

    For each line, ``lengths`` is the length of the text before its value, and ``are_samples`` says whether it is a
    sample. Return None if a sample has no value.
    """
    line_lengths = piece.ends - piece.begins + 1
    sizes = (line_lengths - lengths) * are_samples
    if (are_samples & (sizes < 2)).any():
        return None
    runs = np.column_stack((line_lengths - sizes, sizes))
    is_value = np.zeros(runs.shape, np.bool_)
    is_value[:, 1] = True
    return is_value.reshape(-1).repeat(runs.reshape(-1))


@dataclass(slots=True)
class Lines[E]:
    """The scrape cache for text formats: each line of a scrape without its sample value.

    The cached part is called the line's head. For a sample it is the text before the value; for any other line it is
    the whole line with its newline.
    """

    heads: bytes
    """The cached text of all lines (everything except the sample values), concatenated."""
    lengths: Integers
    """The length of each line's cached text, which excludes its sample value."""
    are_samples: NDArray[np.bool_]
    entries: list[E]
    """The reader's cache entry for each sample."""
    ends: Integers = field(init=False)
    """The offset at which each line's cached text ends in ``heads``, preceded by a 0."""
    samples_before: Integers = field(init=False)
    """The number of samples before each line, plus a final total."""

    def __post_init__(self) -> None:
        self.ends = np.concatenate(([0], np.cumsum(self.lengths)))
        self.samples_before = np.concatenate(([0], np.cumsum(self.are_samples)))

    def __len__(self) -> int:
        return len(self.lengths)

    def last_head(self) -> bytes:
        return self.heads[self.ends[-2] :]

    def by_head(self) -> dict[bytes, E]:
        """Return the entry of each sample, by the text before its value."""
        spans = map(
            slice, self.ends[:-1][self.are_samples].tolist(), self.ends[1:][self.are_samples].tolist(), strict=False
        )
        return dict(zip(map(self.heads.__getitem__, spans), self.entries, strict=True))

    def cut(self, start: int, end: int) -> Lines[E]:
        samples = slice(int(self.samples_before[start]), int(self.samples_before[end]))
        heads = self.heads[self.ends[start] : self.ends[end]]
        return Lines(heads, self.lengths[start:end], self.are_samples[start:end], self.entries[samples])

    def values_in(self, piece: Piece, start: int) -> Mask | None:
        """Return a mask of the bytes of the sample values in a chunk of a new scrape, if only its values have changed.

        The chunk is compared with the cached lines from index ``start`` on. Return None if anything else differs.
        """
        end = start + len(piece)
        if end > len(self):
            return None
        places = value_places(piece, self.lengths[start:end], self.are_samples[start:end])
        if places is None:
            return None
        found = piece.data[~places].tobytes()
        return places if found == self.heads[self.ends[start] : self.ends[end]] else None

    def line_after(self, head: bytes, start: int, within: int) -> int:
        """Find where to resume matching: the index of the cached line after the one that begins with ``head``.

        Only ``within`` lines from ``start`` are searched. Return ``start`` if there is no match.
        """
        last = min(start + within, len(self))
        place = self.heads.find(head, int(self.ends[start]), int(self.ends[last])) if start < last else -1
        line = int(np.searchsorted(self.ends, place)) if place >= 0 else start
        return line + 1 if place >= 0 and self.ends[line] == place else start


def join[E](parts: list[Lines[E]]) -> Lines[E]:
    """Concatenate runs of cached lines into one ``Lines``."""
    if len(parts) == 1:
        return parts[0]
    return Lines(
        b"".join(part.heads for part in parts),
        np.concatenate([part.lengths for part in parts]) if parts else np.zeros(0, dtype=np.int64),
        np.concatenate([part.are_samples for part in parts]) if parts else np.zeros(0, dtype=np.bool_),
        reduce(iadd, (part.entries for part in parts), []),
    )


class LineMatcher[E]:
    """Matches a new scrape against the previous scrape's lines, and collects the lines that differ."""

    def __init__(self, known: Lines[E]) -> None:
        self._known = known
        self._parts: list[Lines[E]] = []
        self._run = 0
        """The length of the current run of lines that match the cache."""
        self.line = 0
        """The index of the cached line that is expected next."""
        self.read = 0
        """The number of new or reordered lines."""
        self.admitted = 0
        """The number of samples on new or reordered lines that are not dropped."""

    @property
    def has_changed(self) -> bool:
        return bool(self._parts) or self.line != len(self._known)

    def follow(self, count: int) -> None:
        """Record that the next ``count`` lines match the cache."""
        self.line += count
        self._run += count

    def take(self, lines: Lines[E]) -> None:
        """Record lines that do not match the cache, and find where matching can resume."""
        self._end_run()
        self._parts.append(lines)
        self.read += len(lines)
        self.admitted += len(lines.entries) - lines.entries.count(None)  # type: ignore[arg-type]
        self.line = self._known.line_after(lines.last_head(), self.line, 4 * len(lines))

    def lines(self) -> Lines[E]:
        """Return all lines of the new exposition."""
        self._end_run()
        return join(self._parts)

    def _end_run(self) -> None:
        if self._run:
            self._parts.append(self._known.cut(self.line - self._run, self.line))
            self._run = 0

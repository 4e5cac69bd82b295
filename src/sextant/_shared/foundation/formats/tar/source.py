"""Reading exact numbers of bytes from a stream that comes in pieces."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.tar.entries import TarError


class ByteSource:
    """A reader over an iterator of byte chunks."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._piece = b""
        self._offset = 0
        self._passed = 0

    @property
    def position(self) -> int:
        """The number of bytes that have been read or skipped."""
        return self._passed + self._offset

    def is_at_end(self) -> bool:
        while self._offset == len(self._piece):
            if not self._take_next_piece():
                return True
        return False

    def read_some(self, limit: int) -> memoryview:
        """Return between 1 and ``limit`` bytes; empty only at the end."""
        if self.is_at_end():
            return memoryview(b"")
        taken = memoryview(self._piece)[self._offset : self._offset + limit]
        self._offset += len(taken)
        return taken

    def read(self, size: int) -> bytes:
        """Return exactly ``size`` bytes. Raises ``TarError`` if the stream ends before."""
        taken = self._piece[self._offset : self._offset + size]
        self._offset += len(taken)
        if len(taken) == size:
            return taken
        return taken + b"".join(self.parts(size - len(taken)))

    def parts(self, size: int) -> Iterator[memoryview]:
        """Yield the next ``size`` bytes, in pieces. Raises ``TarError`` if the stream ends before."""
        while size:
            taken = self.read_some(size)
            if not taken:
                raise TarError(f"the archive ends {size} bytes too early")
            size -= len(taken)
            yield taken

    def skip(self, size: int) -> None:
        """Pass over exactly ``size`` bytes. Raises ``TarError`` if the stream ends before."""
        if missing := self.skip_some(size):
            raise TarError(f"the archive ends {missing} bytes too early")

    def skip_some(self, size: int) -> int:
        """Pass over up to ``size`` bytes, and return how many of them the stream lacks."""
        while size > (left := len(self._piece) - self._offset):
            size -= left
            self._offset += left
            if not self._take_next_piece():
                return size
        self._offset += size
        return 0

    def drain(self) -> None:
        """Read and discard the rest of the stream, since bytes after the end of the archive count for its digest."""
        while self.read_some(1 << 20):
            pass

    def _take_next_piece(self) -> bool:
        piece = next(self._pieces, None)
        if piece is None:
            return False
        self._passed += len(self._piece)
        self._piece = piece
        self._offset = 0
        return True

"""A streaming tar parser: ustar, pax, GNU long names, base-256 numbers and sparse files."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.tar.entries import (
    BLOCK,
    BLOCK_DEVICE,
    CHAR,
    DIRECTORY,
    ENCODING,
    FIFO,
    HARDLINK,
    REGULAR,
    SYMLINK,
    XATTR_PREFIX,
    Entry,
    TarError,
)
from sextant._shared.foundation.formats.tar.fields import byte_sum, decimal, nanoseconds, number, parse_pax
from sextant._shared.foundation.formats.tar.source import ByteSource

MAX_META_BYTES = 1 << 20
_MAX_ID = (1 << 32) - 2
_MAX_SIZE = 1 << 62
_EMPTY_BLOCK = bytes(BLOCK)
_WITHOUT_DATA = frozenset({HARDLINK, SYMLINK, CHAR, BLOCK_DEVICE, DIRECTORY, FIFO})


class TarReader:
    """An iterator over a tar archive's members. Data that is not consumed with ``read_data`` is skipped.

    An extended header may have ``meta_limit`` bytes, and a sparse map as many numbers. Methods raise ``TarError``.
    """

    def __init__(self, source: ByteSource, meta_limit: int = MAX_META_BYTES) -> None:
        self._source = source
        self._meta_limit = meta_limit
        self._left = 0
        self._padding = 0
        self.global_records: dict[str, bytes] = {}
        """They are not applied to members: other runtimes and scanners ignore them in a layer."""

    def __iter__(self) -> Iterator[Entry]:
        while (entry := self._next()) is not None:
            yield entry

    def read_data(self) -> memoryview:
        """Return the next piece of the current member's data, empty at its end."""
        if not self._left:
            return memoryview(b"")
        taken = self._source.read_some(min(self._left, 1 << 20))
        if not taken:
            raise TarError(f"the archive ends {self._left} bytes too early")
        self._left -= len(taken)
        return taken

    def read_parts(self, size: int) -> Iterator[memoryview]:
        """Return the next ``size`` bytes of the current member's data, in pieces that must all be read."""
        self._left -= size
        return self._source.parts(size)

    def finish_member(self) -> None:
        """Skip to the end of the current member's last block."""
        missing = self._source.skip_some(self._left + self._padding)
        if missing > self._padding:  # "umoci insert" ends its layers with the last byte of the last file
            raise TarError(f"the archive ends {missing - self._padding} bytes too early")
        self._left = self._padding = 0

    def _next(self) -> Entry | None:
        if self._left or self._padding:
            self.finish_member()
        records: dict[str, bytes] = {}
        long_name = long_link = b""
        while header := self._read_header():
            kind = header[156:157]
            if kind == b"x":
                records = parse_pax(self._read_meta(header))
            elif kind == b"g":
                self.global_records = parse_pax(self._read_meta(header))
            elif kind == b"L":
                long_name = self._read_meta(header).rstrip(b"\0")
            elif kind == b"K":
                long_link = self._read_meta(header).rstrip(b"\0")
            else:
                return self._member(header, records, long_name, long_link)
        return None

    def _read_header(self) -> bytes:
        """Return the next header block, or nothing at the archive's end."""
        if self._source.is_at_end():
            return b""  # some writers leave out the two zero blocks
        block = self._source.read(BLOCK)
        if block == _EMPTY_BLOCK:
            return b""
        field = block[148:156]
        if byte_sum(block) - sum(field) + 256 != number(field, "checksum"):
            raise TarError("a tar header has a wrong checksum")
        return block

    def _read_meta(self, header: bytes) -> bytes:
        size = number(header[124:136], "size")
        if not 0 <= size <= self._meta_limit:
            raise TarError(f"a tar extension header has {size} bytes, the limit is {self._meta_limit}")
        return self._source.read(size + -size % BLOCK)[:size]

    def _member(self, header: bytes, records: dict[str, bytes], long_name: bytes, long_link: bytes) -> Entry:
        kind = header[156:157]
        name = records.get("GNU.sparse.name") or records.get("path") or long_name or _plain_name(header)
        if kind in (b"\0", b"7", b"S"):
            kind = DIRECTORY if kind == b"\0" and name.endswith(b"/") else REGULAR
        link = records.get("linkpath") or long_link or header[157:257].partition(b"\0")[0]
        time = records.get("mtime")
        entry = Entry(
            name.decode(ENCODING, "surrogateescape"),
            kind,
            number(header[100:108], "mode") & 0o7777,
            _bounded_number(records, "uid", header[108:116], _MAX_ID),
            _bounded_number(records, "gid", header[116:124], _MAX_ID),
            _bounded_number(records, "size", header[124:136], _MAX_SIZE),
            nanoseconds(time) if time else number(header[136:148], "mtime") * 1_000_000_000,
            link.decode(ENCODING, "surrogateescape"),
        )
        for keyword, value in records.items():
            if keyword.startswith(XATTR_PREFIX):
                entry.xattrs[keyword.removeprefix(XATTR_PREFIX)] = value
        if kind in (CHAR, BLOCK_DEVICE):
            entry.device = (number(header[329:337], "devmajor"), number(header[337:345], "devminor"))
        self._left = 0 if kind in _WITHOUT_DATA else entry.size
        self._padding = -self._left % BLOCK
        if header[156:157] == b"S":
            self._old_sparse(entry, header)
        elif "GNU.sparse.major" in records or "GNU.sparse.map" in records:
            self._pax_sparse(entry, records)
        return entry

    def _old_sparse(self, entry: Entry, header: bytes) -> None:
        entry.sparse = _sparse_pairs(header[386:482], 4)
        entry.real_size = number(header[483:495], "realsize")
        more = header[482]
        while more:
            block = self._source.read(BLOCK)
            entry.sparse += _sparse_pairs(block[:504], 21)
            more = block[504]
        _check_sparse(entry)

    def _pax_sparse(self, entry: Entry, records: dict[str, bytes]) -> None:
        real = records.get("GNU.sparse.realsize") or records.get("GNU.sparse.size") or b"0"
        entry.real_size = decimal(real)
        if records.get("GNU.sparse.major") == b"1":
            numbers = self._sparse_map_in_data()
        else:
            numbers = [decimal(part) for part in records.get("GNU.sparse.map", b"").split(b",") if part]
        entry.sparse = list(zip(numbers[::2], numbers[1::2], strict=False))
        entry.size = self._left
        _check_sparse(entry)

    def _sparse_map_in_data(self) -> list[int]:
        lines = self._lines_of_data()
        wanted = decimal(next(lines)) * 2
        if wanted > self._meta_limit:
            raise TarError("a sparse map is too large")
        return [decimal(next(lines)) for _ in range(wanted)]

    def _lines_of_data(self) -> Iterator[bytes]:
        """Yield the lines that begin the member's data. Only whole blocks are read."""
        unfinished = b""
        while self._left >= BLOCK and len(unfinished) < BLOCK:
            self._left -= BLOCK
            *lines, unfinished = (unfinished + self._source.read(BLOCK)).split(b"\n")
            yield from lines
        raise TarError("a sparse map is incomplete")


def _plain_name(header: bytes) -> bytes:
    name = header[:100].partition(b"\0")[0]
    if header[345] and header[257:263] == b"ustar\0":
        return header[345:500].partition(b"\0")[0] + b"/" + name
    return name


def _bounded_number(records: dict[str, bytes], key: str, raw: bytes, largest: int) -> int:
    text = records.get(key)
    value = decimal(text) if text else number(raw, key)
    if not 0 <= value <= largest:
        raise TarError(f"{key} {value} is out of range")
    return value


def _sparse_pairs(raw: bytes, count: int) -> list[tuple[int, int]]:
    pairs: list[tuple[int, int]] = []
    for index in range(count):
        cell = raw[index * 24 : index * 24 + 24]
        if not cell.strip(b"\0 "):
            break
        pairs.append((number(cell[:12], "sparse offset"), number(cell[12:], "sparse size")))
    return pairs


def _check_sparse(entry: Entry) -> None:
    end = 0
    for offset, length in entry.sparse or []:
        if offset < end or length < 0:
            raise TarError(f"the sparse map of {entry.name!r} overlaps")
        end = offset + length
    if end > entry.real_size or sum(length for _, length in entry.sparse or []) != entry.size:
        raise TarError(f"the sparse map of {entry.name!r} does not fit its size")

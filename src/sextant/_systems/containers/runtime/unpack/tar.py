"""A streaming tar parser: ustar, PAX, GNU long names, base-256 numbers and sparse files."""

import re
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field

from sextant._systems.containers.runtime.errors import ImageError

BLOCK = 512
MAX_META_BYTES = 1 << 20
_MAX_ID = (1 << 32) - 2
_MAX_SIZE = 1 << 62
_MAX_NANOSECONDS = (1 << 63) - 1
_PAX_TIME = re.compile(rb"(-?)([0-9]{1,19})(?:\.([0-9]*))?")
REGULAR, HARDLINK, SYMLINK, CHAR, BLOCK_DEVICE, DIRECTORY, FIFO = b"0", b"1", b"2", b"3", b"4", b"5", b"6"
_XATTR_PREFIX = "SCHILY.xattr."


class ByteSource:
    """A reader over an iterator of byte chunks that supports reads of an exact size."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._piece = memoryview(b"")

    def read_some(self, limit: int) -> memoryview:
        """Return between 1 and ``limit`` bytes; empty only at the end."""
        while not self._piece:
            try:
                self._piece = memoryview(next(self._pieces))
            except StopIteration:
                return self._piece
        taken, self._piece = self._piece[:limit], self._piece[limit:]
        return taken

    def read(self, size: int) -> bytes:
        """Return exactly ``size`` bytes.

        Raises:
            ImageError: the archive ends before.

        """
        taken = self.read_some(size) if size else memoryview(b"")
        if len(taken) == size:
            return bytes(taken)
        parts = [taken]
        missing = size - len(taken)
        while missing:
            taken = self.read_some(missing)
            if not taken:
                raise ImageError(f"layer: the archive ends {missing} bytes too early")
            parts.append(taken)
            missing -= len(taken)
        return b"".join(parts)

    def skip(self, size: int) -> None:
        while size:
            taken = self.read_some(size)
            if not taken:
                raise ImageError(f"layer: the archive ends {size} bytes too early")
            size -= len(taken)

    def drain(self) -> None:
        """Read and discard the rest of the stream, since bytes after the end of the archive count for its digest."""
        while self.read_some(1 << 20):
            pass


@dataclass(slots=True)
class Entry:
    """A tar member with ``size`` bytes of data. ``sparse`` maps the data to (offset, length) extents."""

    name: str
    kind: bytes
    mode: int
    uid: int
    gid: int
    size: int
    mtime_ns: int
    link: str = ""
    device: tuple[int, int] = (0, 0)
    xattrs: dict[str, bytes] = field(default_factory=dict)
    sparse: list[tuple[int, int]] | None = None
    real_size: int = 0


class TarReader:
    """A streaming iterator over a tar archive's members. Member data not consumed with ``read_data`` is skipped."""

    def __init__(self, source: ByteSource) -> None:
        self._source = source
        self._left = 0
        self._padding = 0

    def __iter__(self) -> Iterator[Entry]:
        while (entry := self._next()) is not None:
            yield entry

    def read_data(self) -> memoryview:
        """Return the next piece of the current member's data, empty at its end."""
        if not self._left:
            return memoryview(b"")
        taken = self._source.read_some(min(self._left, 1 << 20))
        if not taken:
            raise ImageError(f"layer: the archive ends {self._left} bytes too early")
        self._left -= len(taken)
        return taken

    def _next(self) -> Entry | None:
        attributes: dict[str, bytes] = {}
        long_name = long_link = None
        while True:
            self._source.skip(self._left)
            self._left = 0
            # "umoci insert" ends its layers with the last byte of the last file
            while self._padding and (taken := self._source.read_some(self._padding)):
                self._padding -= len(taken)
            header = self._read_header()
            if header is None:
                return None
            kind, size = header[156:157], _number(header[124:136], "size")
            if kind == b"x":
                attributes = parse_pax(self._read_meta(size))
            elif kind == b"g":
                self._read_meta(size)  # other runtimes and scanners ignore it, and an image must be the same to all
            elif kind == b"L":
                long_name = self._read_meta(size).rstrip(b"\0")
            elif kind == b"K":
                long_link = self._read_meta(size).rstrip(b"\0")
            else:
                return self._member(header, attributes, long_name, long_link)

    def _read_header(self) -> bytes | None:
        first = self._source.read_some(BLOCK)
        if not first:
            return None  # some writers leave out the two zero blocks
        block = bytes(first) + self._source.read(BLOCK - len(first))
        if not block.strip(b"\0"):
            return None
        stored = _number(block[148:156], "checksum")
        if _byte_sum(block) - sum(block[148:156]) + 256 != stored:
            raise ImageError("layer: a tar header has a wrong checksum")
        return block

    def _read_meta(self, size: int) -> bytes:
        if not 0 <= size <= MAX_META_BYTES:
            raise ImageError(f"layer: a tar extension header has {size} bytes, the limit is {MAX_META_BYTES}")
        data = self._source.read(size)
        self._source.skip(-size % BLOCK)
        return data

    def _member(
        self, header: bytes, attributes: dict[str, bytes], long_name: bytes | None, long_link: bytes | None
    ) -> Entry:
        kind = header[156:157]
        name = attributes.get("GNU.sparse.name") or attributes.get("path") or long_name or _plain_name(header)
        if kind in (b"\0", b"7", b"S"):
            kind = DIRECTORY if kind == b"\0" and name.endswith(b"/") else REGULAR
        link = attributes.get("linkpath") or long_link or _text(header[157:257])
        size = _attribute_number(attributes, "size", header[124:136])
        entry = Entry(
            name=name.decode("utf-8", "surrogateescape"),
            kind=kind,
            mode=_number(header[100:108], "mode") & 0o7777,
            uid=_attribute_number(attributes, "uid", header[108:116]),
            gid=_attribute_number(attributes, "gid", header[116:124]),
            size=size,
            mtime_ns=_mtime(attributes, header),
            link=link.decode("utf-8", "surrogateescape"),
            xattrs={k[len(_XATTR_PREFIX) :]: v for k, v in attributes.items() if k.startswith(_XATTR_PREFIX)},
        )
        if kind in (CHAR, BLOCK_DEVICE):
            entry.device = (_number(header[329:337], "devmajor"), _number(header[337:345], "devminor"))
        self._left = size if kind not in (HARDLINK, SYMLINK, CHAR, BLOCK_DEVICE, DIRECTORY, FIFO) else 0
        self._padding = -self._left % BLOCK
        if header[156:157] == b"S":
            self._old_sparse(entry, header)
        elif "GNU.sparse.major" in attributes or "GNU.sparse.map" in attributes:
            self._pax_sparse(entry, attributes)
        return entry

    def _old_sparse(self, entry: Entry, header: bytes) -> None:
        entry.sparse = _sparse_pairs(header[386:482], 4)
        entry.real_size = _number(header[483:495], "realsize")
        more = header[482]
        while more:
            block = self._source.read(BLOCK)
            entry.sparse += _sparse_pairs(block[:504], 21)
            more = block[504]
        _check_sparse(entry)

    def _pax_sparse(self, entry: Entry, attributes: dict[str, bytes]) -> None:
        real = attributes.get("GNU.sparse.realsize") or attributes.get("GNU.sparse.size") or b"0"
        entry.real_size = _decimal(real)
        if attributes.get("GNU.sparse.major") == b"1":
            numbers = self._sparse_map_in_data()
        else:
            numbers = [_decimal(part) for part in attributes.get("GNU.sparse.map", b"").split(b",") if part]
        entry.sparse = list(zip(numbers[::2], numbers[1::2], strict=False))
        entry.size = self._left
        _check_sparse(entry)

    def _sparse_map_in_data(self) -> list[int]:
        text = b""
        while True:
            if self._left < BLOCK:
                raise ImageError("layer: a sparse map is incomplete")
            text += self._source.read(BLOCK)
            self._left -= BLOCK
            lines = text.split(b"\n")
            wanted = _decimal(lines[0]) * 2 if len(lines) > 1 else 0
            if wanted > MAX_META_BYTES:
                raise ImageError("layer: a sparse map is too large")
            if len(lines) > 1 and len(lines) > wanted + 1:
                return [_decimal(line) for line in lines[1 : wanted + 1]]


def parse_pax(data: bytes) -> dict[str, bytes]:
    """Parse a PAX extended header: newline-terminated records of the form "length key=value"."""
    values: dict[str, bytes] = {}
    pieces: list[bytes] = []
    position = 0
    while position < len(data):
        space = data.find(b" ", position)
        length = _decimal(data[position:space]) if space > 0 else 0
        record = data[space + 1 : position + length]
        key, equals, value = record[:-1].partition(b"=")
        if length <= space - position or not equals or record[-1:] != b"\n":
            raise ImageError("layer: a PAX header is malformed")
        name = key.decode("utf-8", "surrogateescape")
        values[name] = value
        if name in ("GNU.sparse.offset", "GNU.sparse.numbytes"):  # sparse format 0.0 repeats its keys
            pieces.append(value)
        position += length
    if pieces:
        values["GNU.sparse.map"] = b",".join(pieces)
    return values


def _byte_sum(block: bytes) -> int:
    """Sum a tar header block's bytes for its checksum, faster than ``sum(block)``.

    The low half of Adler-32 is that sum, and it cannot overflow for 256 bytes.
    """
    return (zlib.adler32(block[:256], 0) & 0xFFFF) + (zlib.adler32(block[256:], 0) & 0xFFFF)


def _plain_name(header: bytes) -> bytes:
    name = _text(header[:100])
    if header[257:263] == b"ustar\0":
        prefix = _text(header[345:500])
        return prefix + b"/" + name if prefix else name
    return name


def _text(raw: bytes) -> bytes:
    return raw.partition(b"\0")[0]


def _number(raw: bytes, what: str) -> int:
    if raw[0] & 0x80:  # base 256, two's complement
        value = int.from_bytes(raw, "big")
        bits = len(raw) * 8
        return value - (1 << bits) if raw[0] & 0x40 else value - (1 << (bits - 1))
    text = raw.strip(b" \0")
    try:
        return int(text, 8) if text else 0
    except ValueError as problem:
        raise ImageError(f"layer: {what} {raw!r} is not an octal number") from problem


def _decimal(raw: bytes) -> int:
    if not raw.isdigit() or len(raw) > 20:
        raise ImageError(f"layer: {raw[:40]!r} is not a decimal number")
    return int(raw)


def _attribute_number(attributes: dict[str, bytes], key: str, raw: bytes) -> int:
    value = _decimal(attributes[key]) if attributes.get(key) else _number(raw, key)
    if not 0 <= value <= (_MAX_ID if key in ("uid", "gid") else _MAX_SIZE):
        raise ImageError(f"layer: {key} {value} is out of range")
    return value


def _mtime(attributes: dict[str, bytes], header: bytes) -> int:
    """Return a tar entry's mtime in nanoseconds, from its PAX ``attributes`` or else its ``header`` block.

    As in containerd, times outside 1970 to 2262 become 1970: some builders write year 1.
    """
    if not (text := attributes.get("mtime")):
        value = _number(header[136:148], "mtime") * 1_000_000_000
    elif found := _PAX_TIME.fullmatch(text):
        value = int(found[1] + found[2] + (found[3] or b"")[:9].ljust(9, b"0"))
    else:
        raise ImageError(f"layer: mtime {text[:40]!r} is not a number")
    return value if 0 <= value <= _MAX_NANOSECONDS else 0


def _sparse_pairs(raw: bytes, count: int) -> list[tuple[int, int]]:
    pairs: list[tuple[int, int]] = []
    for index in range(count):
        cell = raw[index * 24 : index * 24 + 24]
        if not cell.strip(b"\0 "):
            break
        pairs.append((_number(cell[:12], "sparse offset"), _number(cell[12:], "sparse size")))
    return pairs


def _check_sparse(entry: Entry) -> None:
    end = 0
    for offset, length in entry.sparse or []:
        if offset < end or length < 0:
            raise ImageError(f"layer: the sparse map of {entry.name!r} overlaps")
        end = offset + length
    if end > entry.real_size or sum(length for _, length in entry.sparse or []) != entry.size:
        raise ImageError(f"layer: the sparse map of {entry.name!r} does not fit its size")

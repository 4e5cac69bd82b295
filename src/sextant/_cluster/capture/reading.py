"""Reading an archive to its end and checking it, for a restore or by itself."""

import bz2
import functools
import gzip
import io
import lzma
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import IO, Any, cast

import msgspec
from isal import igzip, isal_zlib

from sextant._cluster.capture import stores
from sextant._cluster.capture.completeness import Excerpt, unusable_keys
from sextant._cluster.capture.consistency import warn_of_inconsistent, warn_of_omitted
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.index import CHECKSUM_BYTES, INDEX, Index, SummingSource, decode_index
from sextant._cluster.capture.left_out_volumes import left_out_volumes
from sextant._cluster.capture.manifest import MANIFEST, ORIGIN, VERSION, Manifest, parse_manifest
from sextant._cluster.capture.members import BUFFER_BYTES
from sextant._cluster.capture.spool import Member, Spool
from sextant._cluster.capture.tar_trees import is_volume
from sextant._cluster.keys import essentials
from sextant._cluster.keys.encrypted_objects import lacking_keys
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.formats.tar.entries import BLOCK, DIRECTORY, ENCODING, REGULAR, SYMLINK, Entry, TarError
from sextant._shared.foundation.formats.tar.extracting import write_data
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.migration_marker import MARKER

_DECOMPRESSORS: dict[bytes, Any] = {b"\x1f\x8b": igzip.open, b"BZh": bz2.open, b"\xfd7zXZ": lzma.open}
_DAMAGE = (EOFError, TarError, gzip.BadGzipFile, lzma.LZMAError, cast("type[Exception]", isal_zlib.error))
_LARGEST_DOCUMENT = {MANIFEST: 16 << 20, INDEX: 1 << 30}
_LARGEST_HEADER = 1 << 26


class Scan:
    """One pass over an archive in ``file``, whose members go to ``spool``. Early releases wrote no ``index``."""

    def __init__(self, file: io.BufferedReader, archive: Path, spool: Spool | None = None) -> None:
        self._archive = archive
        self._source = SummingSource(_pieces(file))
        self._reader = TarReader(self._source, _LARGEST_HEADER)
        self._spool = spool
        self._checksums = bytearray()
        self._directories: set[str] = set()
        self.manifest = Manifest()
        self.index: Index | None = None
        self.has_objects = False
        self.lacking: list[str] = []
        """What ``verify`` has missed of the cluster's identity and of the keys to its objects."""
        self.omitted: list[str] = []
        """What else the cluster uses, and ``verify`` has missed."""

    @property
    def volumes(self) -> list[str]:
        return sorted(self._directories - {"store"})

    def members(self) -> Iterator[Member]:
        """Yield each member but the manifest and the index, while its data can be read.

        Raises at the end unless all is whole.
        """
        for number, entry in enumerate(self._reader):
            entry.name = entry.name.rstrip("/")
            if number == 0:
                origin = self._reader.global_records.get(ORIGIN, b"")
                self.manifest = Manifest(origin=origin.decode(ENCODING, "surrogateescape"))
            if self.index is not None:
                raise self._damaged(f"{entry.name!r} follows the index")
            if entry.name == INDEX:
                self.index = self._read_index(entry)
                continue
            if entry.name == MANIFEST:
                self.manifest = parse_manifest(self._read_document(entry), self._archive)
            else:
                if entry.name == "store" or (entry.kind == DIRECTORY and is_volume(entry.name)):
                    self._directories.add(entry.name)
                yield Member(number, self._source.position, entry)
            self._reader.finish_member()
            self._checksums += self._source.cut()
        self._require_end()
        self._require_indexed()

    def _read_document(self, entry: Entry) -> bytes:
        if entry.kind != REGULAR or entry.sparse is not None or entry.size > _LARGEST_DOCUMENT[entry.name]:
            raise self._damaged(f"{entry.name} is no file of at most {_LARGEST_DOCUMENT[entry.name] >> 20} MiB")
        return b"".join(iter(self._reader.read_data, b""))

    def copy_data(self, entry: Entry, target: Path) -> None:
        """Write the data of the current member to a new file."""
        with target.open("wb") as file:
            write_data(file.fileno(), entry, self._reader.read_parts)

    def _read_index(self, entry: Entry) -> Index:
        document = self._read_document(entry)
        try:
            return decode_index(document)
        except ValueError as error:
            raise self._damaged(f"{INDEX}: {error}") from error

    def _require_end(self) -> None:
        """Read to the end: the members stop at a block of zeros, and before gzip's checksum."""
        if self._source.is_at_end() or any(self._source.read(BLOCK)):
            raise EOFError("the end-of-archive marker is missing")
        while rest := self._source.read_some(BUFFER_BYTES):
            if bytes(rest).strip(b"\0"):
                raise EOFError("a header is unreadable")

    def _require_indexed(self) -> None:
        if self.index is None and self.manifest.has_index:
            raise self._damaged("its index is missing")
        if self.index is not None:
            if self.index.checksums != self._checksums:
                raise self._damaged(self._first_difference(self.index.checksums))
            if lacking := sorted(set(self.index.volumes) - self._directories):
                raise self._damaged(f"it lacks {lacking[0]}")
        if "store" not in self._directories:
            raise BackupError(f"{self._archive} is no backup of a cluster: there is no store in it")

    def _first_difference(self, listed: bytes) -> str:
        if len(listed) != len(self._checksums):
            return f"it has {len(self._checksums) // CHECKSUM_BYTES} members, not {len(listed) // CHECKSUM_BYTES}"
        number = next(at for at, byte in enumerate(listed) if byte != self._checksums[at]) // CHECKSUM_BYTES
        names = (repr(member.entry.name) for member in self._spool or () if member.number == number)
        subject = next(names, f"member {number + 1}")
        return f"{subject} does not have its checksum"

    def _damaged(self, cause: str) -> BackupError:
        return BackupError(f"{self._archive} is damaged: {cause}")


class Archive:
    """An archive that was read to its end and found whole. It shows neither its documents nor withdrawn members."""

    def __init__(self, file: io.BufferedReader, path: Path, members: Spool, directories: Spool) -> None:
        self.path = path
        self._file = file
        self._members = members
        self._directories = directories
        self._linked_volumes: list[Member] = []
        scan = Scan(file, path, members)
        for member in scan.members():
            members.append(*member)
            if member.entry.kind == DIRECTORY:
                directories.append(*member)
            elif member.entry.kind == SYMLINK and is_volume(member.entry.name):
                self._linked_volumes.append(member)
        self.index = scan.index or Index()
        self._skipped = set(self.index.withdrawn)
        created = scan.manifest.created or path.stat().st_mtime
        self.manifest = msgspec.structs.replace(scan.manifest, version=VERSION, created=created, has_index=False)

    def members(self) -> Iterator[Member]:
        return (member for member in self._members if member.number not in self._skipped)

    def entries(self) -> Iterator[Entry]:
        return (member.entry for member in self.members())

    def directories_in_reverse(self) -> Iterator[Member]:
        return (member for member in reversed(self._directories) if member.number not in self._skipped)

    def data(self) -> ByteSource:
        """Return the uncompressed archive from its start."""
        self._file.seek(0)
        return ByteSource(_pieces(self._file))

    def drop_linked_volumes(self) -> list[str]:
        """Leave out the volumes that an earlier release saved as links, and return their names.

        In a copy of the cluster, they would lead to the original's data.
        """
        for number, _, link in self._linked_volumes:
            self._skipped.add(number)
            report_warning(f"{link.name!r} was saved as a link, without its data: copy {link.link!r} to its place")
        return [member.entry.name for member in self._linked_volumes]


@contextmanager
def _explaining(archive: Path, *malformed: type[Exception]) -> Iterator[None]:
    try:
        yield
    except _DAMAGE as error:
        raise BackupError(f"{archive} is no backup of a cluster: it is damaged or incomplete: {error}") from error
    except malformed as error:
        raise BackupError(f"{archive} is no backup of a cluster: {error}") from error


def _pieces(file: io.BufferedReader) -> Iterator[bytes]:
    """Return the uncompressed bytes of an archive."""
    stream: IO[bytes] = file
    for magic, opener in _DECOMPRESSORS.items():
        if file.peek(len(magic)).startswith(magic):
            stream = opener(file)
    return iter(functools.partial(stream.read, BUFFER_BYTES), b"")


@contextmanager
def reading(path: Path) -> Iterator[Archive]:
    """Check a whole archive, and yield it.

    Raises:
        BackupError: it is not a backup, is damaged or is of a later version.

    """
    with path.open("rb") as file, closing(Spool()) as members, closing(Spool()) as directories:
        with _explaining(path, ValueError, RecursionError):
            archive = Archive(file, path, members, directories)
        warn_of_inconsistent(archive.index.inconsistent)
        warn_of_omitted(archive.index.omitted)
        with _explaining(path):
            yield archive


def verify(file: io.BufferedReader, archive: Path, scratch: Path | None = None) -> Scan:
    """Read all of ``file``, which may be a pipe, and open its store below ``scratch``. Raises as ``reading`` does."""
    with tempfile.TemporaryDirectory(dir=scratch, prefix="sextant-verify-") as directory:
        store = Path(directory, "store")
        store.mkdir()
        excerpt = Excerpt(Path(directory, "excerpt"))
        with _explaining(archive, ValueError, RecursionError):
            scan = Scan(file, archive)
            for _, _, entry in scan.members():
                folder, _, name = entry.name.rpartition("/")
                place = excerpt.place_for(entry)
                if folder == "store" and entry.kind == REGULAR and (stores.is_read_at_start(name) or name == MARKER):
                    place = store / name
                if place:
                    scan.copy_data(entry, place)
        scan.has_objects = holds_store(store) and not (store / MARKER).exists()
        if not scan.has_objects and scan.index and scan.index.has_objects:
            raise BackupError(f"{archive} is damaged: its store is empty")
        needs = stores.require_sound(store, f"the store in {archive}") if scan.has_objects else stores.Needs()
        try:
            _find_lacking(scan, excerpt, needs)
        except (ConfigError, msgspec.DecodeError) as error:
            cause = str(error).replace(f"{directory}/excerpt/", "")
            raise BackupError(f"the settings in {archive} are damaged: {cause}") from error
    return scan


def _find_lacking(scan: Scan, excerpt: Excerpt, needs: stores.Needs) -> None:
    saved = excerpt.as_data_directory()
    for loss in essentials.losses(saved):
        (scan.lacking if loss.essential.is_required else scan.omitted).append(str(loss))
    scan.lacking += [*excerpt.outside_links(), *unusable_keys(saved), *lacking_keys(saved, needs.encrypted)]
    scan.omitted += left_out_volumes(saved, needs.volumes, scan.volumes)
    if scan.index:
        scan.omitted += [what for what in scan.index.omitted if what not in (*scan.lacking, *scan.omitted)]

"""Reading an archive to its end and checking it, for a restore or by itself."""

import bz2
import gzip
import io
import lzma
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, cast

import msgspec
from isal import igzip, isal_zlib

from sextant._cluster.capture import stores
from sextant._cluster.capture.completeness import Excerpt, unusable_keys
from sextant._cluster.capture.consistency import warn_of_inconsistent, warn_of_omitted
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.index import (
    BUFFER_BYTES,
    CHECKSUM_BYTES,
    INDEX,
    Index,
    SummingReader,
    decode_index,
    forget_members,
)
from sextant._cluster.capture.left_out_volumes import left_out_volumes
from sextant._cluster.capture.manifest import MANIFEST, ORIGIN, VERSION, Manifest, parse_manifest
from sextant._cluster.capture.tar_trees import is_volume
from sextant._cluster.keys import essentials
from sextant._cluster.keys.encrypted_objects import lacking_keys
from sextant._shared.foundation.config import ConfigError
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.migration_marker import MARKER

_DECOMPRESSORS: dict[bytes, Any] = {b"\x1f\x8b": igzip.open, b"BZh": bz2.open, b"\xfd7zXZ": lzma.open}
_DAMAGE = (EOFError, gzip.BadGzipFile, lzma.LZMAError, cast("type[Exception]", isal_zlib.error))
_LARGEST_DOCUMENT = {MANIFEST: 16 << 20, INDEX: 1 << 30}


class Scan:
    """One pass over the uncompressed archive in ``file``. Archives of earlier releases have no ``index``."""

    def __init__(self, file: IO[bytes], archive: Path) -> None:
        self._archive = archive
        self._reader = SummingReader(file)
        self._checksums = bytearray()
        self._directories: set[str] = set()
        self.tar = tarfile.TarFile(fileobj=cast("Any", self._reader), copybufsize=BUFFER_BYTES)
        self.manifest = Manifest(origin=self.tar.pax_headers.get(ORIGIN, ""))
        self.index: Index | None = None
        self.has_objects = False
        self.lacking: list[str] = []
        """What ``verify`` has missed of the cluster's identity and of the keys to its objects."""
        self.omitted: list[str] = []
        """What else the cluster uses, and ``verify`` has missed."""

    @property
    def volumes(self) -> list[str]:
        return sorted(self._directories - {"store"})

    def members(self) -> Iterator[tarfile.TarInfo]:
        """Yield each member but the index, while its data can be read. Raises at the end unless all is whole."""
        while member := self.tar.next():
            if self.index is not None:
                raise self._damaged(f"{member.name!r} follows the index")
            if member.name == INDEX:
                self.index = self._read_index(member)
                continue
            if member.name == MANIFEST:
                self.manifest = parse_manifest(self._read_document(member), self._archive)
            elif member.name == "store" or (member.isdir() and is_volume(member.name)):
                self._directories.add(member.name)
            yield member
            self._reader.seek(self.tar.offset)
            self._checksums += self._reader.cut()
        self._require_end()
        self._require_indexed()

    def _read_document(self, member: tarfile.TarInfo) -> bytes:
        if not member.isfile() or member.size > _LARGEST_DOCUMENT[member.name]:
            raise self._damaged(f"{member.name} is no file of at most {_LARGEST_DOCUMENT[member.name] >> 20} MiB")
        self.copy_data(member, data := io.BytesIO())
        return data.getvalue()

    def copy_data(self, member: tarfile.TarInfo, target: IO[bytes]) -> None:
        source = self.tar.extractfile(member)
        assert source is not None, "it is a regular file"
        shutil.copyfileobj(source, target)

    def _read_index(self, member: tarfile.TarInfo) -> Index:
        try:
            return decode_index(self._read_document(member))
        except ValueError as error:
            raise self._damaged(f"{INDEX}: {error}") from error

    def _require_end(self) -> None:
        """Read to the end: tarfile stops silently at a damaged header, and before gzip's checksum."""
        end = bytes(tarfile.BLOCKSIZE)
        if self._reader.read(len(end)) != end:
            raise EOFError("the end-of-archive marker is missing")
        while rest := self._reader.read(BUFFER_BYTES):
            if rest.strip(b"\0"):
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
        members = self.tar.getmembers()
        subject = repr(members[number].name) if len(members) > 1 else f"member {number + 1}"
        return f"{subject} does not have its checksum"

    def _damaged(self, cause: str) -> BackupError:
        return BackupError(f"{self._archive} is damaged: {cause}")


@contextmanager
def _explaining(archive: Path, *malformed: type[Exception]) -> Iterator[None]:
    refused: tuple[type[Exception], ...] = (tarfile.TarError, *malformed)
    try:
        yield
    except _DAMAGE as error:
        raise BackupError(f"{archive} is no backup of a cluster: it is damaged or incomplete: {error}") from error
    except refused as error:
        raise BackupError(f"{archive} is no backup of a cluster: {error}") from error


def _decompressed(file: io.BufferedReader) -> IO[bytes]:
    for magic, opener in _DECOMPRESSORS.items():
        if file.peek(len(magic)).startswith(magic):
            return cast("IO[bytes]", opener(file))
    return file


@contextmanager
def reading(archive: Path) -> Iterator[tuple[tarfile.TarFile, Manifest]]:
    """Check a whole archive, and yield it with its manifest. It shows neither its index nor withdrawn members.

    Raises:
        BackupError: it is not a backup, is damaged or is of a later version.

    """
    with archive.open("rb") as file:
        with _explaining(archive, ValueError, RecursionError):
            scan = Scan(_decompressed(file), archive)
            members = list(scan.members())
        index = scan.index or Index()
        warn_of_inconsistent(index.inconsistent)
        warn_of_omitted(index.omitted)
        withdrawn = set(index.withdrawn)
        scan.tar.getmembers()[:] = [member for number, member in enumerate(members) if number not in withdrawn]
        created = scan.manifest.created or archive.stat().st_mtime
        file.seek(0)
        scan.tar.fileobj = _decompressed(file)
        with _explaining(archive):
            yield scan.tar, msgspec.structs.replace(scan.manifest, version=VERSION, created=created, has_index=False)


def verify(file: io.BufferedReader, archive: Path, scratch: Path | None = None) -> Scan:
    """Read all of ``file``, which may be a pipe, and open its store below ``scratch``. Raises as ``reading`` does."""
    with tempfile.TemporaryDirectory(dir=scratch, prefix="sextant-verify-") as directory:
        store = Path(directory, "store")
        store.mkdir()
        excerpt = Excerpt(Path(directory, "excerpt"))
        with _explaining(archive, ValueError, RecursionError):
            scan = Scan(_decompressed(file), archive)
            for member in scan.members():
                folder, _, name = member.name.rpartition("/")
                place = excerpt.place_for(member)
                if folder == "store" and member.isfile() and (stores.is_read_at_start(name) or name == MARKER):
                    place = store / name
                if place:
                    with place.open("wb") as copy:
                        scan.copy_data(member, copy)
                forget_members(scan.tar)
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

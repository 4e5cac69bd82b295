"""The tar archive of backups and exported snapshots, as in ``docs/format/archive.md``.

An archive is read to its end before anything is extracted, and no member leads out of the target directory.
"""

import gzip
import hashlib
import io
import os
import re
import tarfile
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

import msgspec

from sextant.cluster.live_backup import add_changing
from sextant.cluster.supervision import xattrs
from sextant.foundation.errors import SextantError
from sextant.foundation.files import fsync_dir

VERSION = 1
MANIFEST = "run/archive.json"
SETTINGS = "run/cluster.json"
VOLUMES = "node/volumes"
IMAGE_RECORDS, IMAGE_BLOBS = "runtime/images", "runtime/content/blobs/sha256"
IN_VOLUMES = re.compile(rf"(nodes/[0-9]+/)?{VOLUMES}(/|$)")
"""Matches the directory of local volumes, the first node's or a further one's, and the paths in it."""
ORIGIN = "comment"
"""The pax header that records the source data directory. Other tar programs ignore it."""
_BUFFER_BYTES = 1 << 20


class BackupError(SextantError):
    """A backup, restore or deletion of the cluster failed."""


class _Versioned(msgspec.Struct):
    version: int


class Manifest(msgspec.Struct, frozen=True):
    """What an archive or a snapshot holds. The defaults describe a backup."""

    version: int = VERSION
    created: float = 0.0
    origin: str = ""
    """The data directory that was saved."""
    has_volumes: bool = True
    has_images: bool = False
    containers: dict[str, str] = {}
    """The CRI state of each container on the machine, by id."""


def parse_manifest(data: bytes, source: Path) -> Manifest:
    """Decode the manifest of ``source``. Raises ``BackupError`` if it is damaged or of a later version."""
    try:
        if (version := msgspec.json.decode(data, type=_Versioned).version) > VERSION:
            raise BackupError(f"{source} has format {version}, and this release reads up to {VERSION}: upgrade it")
        return msgspec.json.decode(data, type=Manifest)
    except msgspec.DecodeError as error:
        raise BackupError(f"{source}: {MANIFEST} is damaged: {error}") from error


def is_compressed(archive: Path) -> bool:
    return archive.suffix.lower() in (".gz", ".tgz")


@contextmanager
def replacing(archive: Path) -> Iterator[IO[bytes]]:
    """Yield a file that only its owner can read. It becomes ``archive``, durably, unless the block raises."""
    temporary = archive.with_name(f".{archive.name}.part")
    try:
        temporary.unlink(missing_ok=True)  # an existing file would keep its owner and mode
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(archive)
        with suppress(OSError):  # a directory may be write-only, and some file servers cannot sync one
            fsync_dir(archive.parent)
    except OSError as error:
        if error.filename not in (None, str(temporary), temporary):
            raise
        raise BackupError(f"{archive} cannot be written: {error.strerror or error}") from error
    finally:
        temporary.unlink(missing_ok=True)


@contextmanager
def writing(file: IO[bytes], manifest: Manifest, *, compress: bool) -> Iterator[tarfile.TarFile]:
    """Begin an archive in ``file``, which need not be seekable. It gets its end only if the block does not raise."""
    with tarfile.open(fileobj=file, mode="w|gz" if compress else "w|", pax_headers={ORIGIN: manifest.origin}) as tar:
        member, data = tarfile.TarInfo(MANIFEST), msgspec.json.encode(manifest)
        member.size, member.mode, member.mtime = len(data), 0o600, int(manifest.created)
        tar.addfile(member, io.BytesIO(data))
        yield tar


def add_tree(tar: tarfile.TarFile, source: Path, name: str) -> None:
    """Add a file or directory as ``name``, without holes. Files of volumes keep their extended attributes."""
    source = source.resolve()  # it may be a link to a larger disk
    add_changing(tar, source, name, partial(_with_xattrs, source, name) if IN_VOLUMES.match(name) else None)


def _with_xattrs(volumes: Path, name: str, member: tarfile.TarInfo) -> tarfile.TarInfo:
    if not member.islnk():  # the file's first name has them
        member.pax_headers = xattrs.records_of(volumes / Path(member.name).relative_to(name))
    return member


@contextmanager
def reading(archive: Path) -> Iterator[tuple[tarfile.TarFile, Manifest]]:
    """Open a whole archive, and yield it with its manifest.

    Raises:
        BackupError: it is not a backup, is damaged or is of a later version.

    """
    try:
        with tarfile.open(archive, copybufsize=_BUFFER_BYTES) as tar:  # type: ignore[call-overload]
            members = {member.name: member for member in tar.getmembers()}
            _require_whole(tar)
            manifest = Manifest(created=archive.stat().st_mtime, origin=tar.pax_headers.get(ORIGIN, ""))
            if MANIFEST in members and members[MANIFEST].isfile():
                manifest = parse_manifest(tar.extractfile(members[MANIFEST]).read(), archive)
            if "store" not in members:
                raise BackupError(f"{archive} is no backup of a cluster: there is no store in it")
            yield tar, manifest
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise BackupError(f"{archive} is no backup of a cluster: it is damaged or incomplete: {error}") from error
    except tarfile.TarError as error:
        raise BackupError(f"{archive} is no backup of a cluster: {error}") from error


def extract(tar: tarfile.TarFile, root: Path, archive: Path, disks: Mapping[Path, Path] | None = None) -> None:
    """Extract all members but the manifest into ``root``, and check the blobs of images against their digests.

    ``disks`` maps the user's links in ``root``, through which members may lead out of it, to their targets.
    """
    tar.extraction_filter = staticmethod(lambda member, _path: member)  # owners and modes are part of the data
    links: set[Path] = set()
    for member in tar:
        require_inside(root, member, archive, disks)
        if (path := (root / member.name).parent.resolve() / Path(member.name).name) in links:  # tarfile follows it
            raise BackupError(f"{archive}: {member.name!r} has the name of an earlier link")
        if path in (disks or ()) and not member.isdir():
            raise BackupError(f"{archive}: {member.name!r} would replace the link {path}")
        if not IN_VOLUMES.match(str(Path(member.name).parent)):  # the cluster's own files are its new owner's
            member.uid, member.gid = os.geteuid(), os.getegid()
        if member.name != MANIFEST:
            tar.extract(member, root, numeric_owner=True)
        if (member.issym() or member.islnk()) and path.is_symlink():
            links.add(path)
        if Path(member.name).parent == Path(IMAGE_BLOBS):
            _require_digest(root, member, archive)
    for member in tar:  # last: a chown drops capabilities, and new files inherit their directory's default ACL
        if IN_VOLUMES.match(member.name):
            require_inside(root, member, archive, disks)
            xattrs.apply((disks or {}).get(root / member.name, root / member.name), member.pax_headers)


def _require_digest(root: Path, member: tarfile.TarInfo, archive: Path) -> None:
    if member.isfile():
        with (root / member.name).open("rb") as file:
            if hashlib.file_digest(file, "sha256").hexdigest() == Path(member.name).name:
                return
    raise BackupError(f"{archive} is damaged: {member.name!r} does not have the digest that it is named by")


def _require_whole(tar: tarfile.TarFile) -> None:
    """Detect a truncated archive by reading to its end; tarfile stops silently, before gzip's checksum."""
    file = tar.fileobj
    assert file is not None, "the archive is open"
    file.seek(tar.offset)
    end = bytes(2 * tarfile.BLOCKSIZE)
    if file.read(len(end)) != end:
        raise EOFError("the end-of-archive marker is missing")
    while file.read(tarfile.RECORDSIZE):
        pass


def require_inside(
    root: Path, member: tarfile.TarInfo, archive: Path, disks: Mapping[Path, Path] | None = None
) -> None:
    """Reject a member that would escape ``root`` and the targets of ``disks``, by its name or through a link."""
    allowed = [root.resolve(), *(disks or {}).values()]
    target = root / member.name
    names = [target.parent.resolve(), *([(root / member.linkname).resolve()] if member.islnk() else [])]
    if ".." in Path(member.name).parts or not all(any(map(name.is_relative_to, allowed)) for name in names):
        raise BackupError(f"{archive}: {member.name!r} leads out of the data directory")

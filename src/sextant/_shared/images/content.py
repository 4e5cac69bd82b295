"""The content store: blobs by digest, written through an ingest file.

Promises: a blob under its digest has been verified and is durable; an interrupted ingest can be resumed.
Does not: know what a blob means, or delete one by itself.
Upstream counterpart: containerd's local content store.
"""

import contextlib
import hashlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Self

from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.images.errors import ImageError, InternalError, NotFoundError
from sextant._shared.images.oci.manifest import MAX_MANIFEST_BYTES, digest_of
from sextant._shared.images.oci.reference import is_digest

_PIECE_BYTES = 1 << 20


class ContentStore:
    """A content-addressed blob store below ``directory``, with ``blobs/sha256/<hex>`` and ``ingest/<key>``.

    A new blob that also exists in the ``neighbour`` store is hard-linked to it. Each store deletes independently.
    """

    def __init__(self, directory: Path, neighbour: Path | None = None) -> None:
        self._neighbour = neighbour
        self.blobs = directory / "blobs" / "sha256"
        self.ingests = directory / "ingest"
        self.blobs.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.ingests.mkdir(parents=True, exist_ok=True, mode=0o700)

    def path(self, digest: str) -> Path:
        if not is_digest(digest):
            raise InternalError(f"{digest!r} is not a digest")
        return self.blobs / digest.removeprefix("sha256:")

    def has(self, digest: str, size: int | None = None) -> bool:
        try:
            found = self.path(digest).stat().st_size
        except FileNotFoundError:
            return False
        return size is None or found == size

    def read(self, digest: str) -> bytes:
        try:
            return self.path(digest).read_bytes()
        except FileNotFoundError as problem:
            raise NotFoundError(f"content {digest} not found") from problem

    def find_manifest(self, digest: str) -> bytes | None:
        """Return a verified blob that is small enough to be a manifest, or None if there is none."""
        return read_manifest(self.path(digest))

    def digests(self) -> Iterator[str]:
        return (f"sha256:{entry.name}" for entry in self.blobs.iterdir())

    def put(self, data: bytes, digest: str = "") -> str:
        """Store ``data`` and return its digest, which must equal ``digest`` if that is given."""
        actual = digest_of(data)
        if digest and digest != actual:
            raise ImageError(f"content is {actual}, expected {digest}")
        if not self.has(actual, len(data)):
            with self.private_ingest(actual) as writer:
                writer.write(data)
                writer.commit(actual, len(data))
        return actual

    def ingest(self, digest: str) -> Ingest:
        """Open the ingest file for ``digest``, resuming and rehashing an earlier partial write."""
        return Ingest(self.ingest_path(digest), self)

    @contextlib.contextmanager
    def private_ingest(self, digest: str) -> Iterator[Ingest]:
        """Open an empty ingest file that no other writer of the same blob shares. It cannot be resumed."""
        path = self.ingest_path(f"{digest}-{os.urandom(8).hex()}")
        try:
            with Ingest(path, self) as writer:
                yield writer
        finally:
            path.unlink(missing_ok=True)

    def ingest_path(self, digest: str) -> Path:
        return self.ingests / digest.replace(":", "-")

    def share(self, digest: str) -> None:
        """Replace a blob with a hard link to the neighbour store's copy, if that is intact and owned by this user."""
        if self._neighbour is None:
            return
        own = self.path(digest)
        link = self.ingests / f"shared-{os.urandom(8).hex()}"
        with contextlib.suppress(OSError):  # it has none, or lies on another file system: the copy stays
            os.link(self._neighbour / "blobs" / "sha256" / own.name, link, follow_symlinks=False)
            if _is_trustworthy(link, own.name):
                link.replace(own)
        link.unlink(missing_ok=True)

    def restore(self, digest: str, size: int) -> bool:
        """Whether the store has a blob that is about to be written. A store with a cache first takes it from there."""
        return self.has(digest, size)

    def delete(self, digest: str) -> None:
        self.path(digest).unlink(missing_ok=True)


def read_manifest(blob: Path) -> bytes | None:
    """Return a file that is named by its SHA-256. Return None if it is unreadable, damaged or too large."""
    try:
        with blob.open("rb") as file:
            data = file.read(MAX_MANIFEST_BYTES)
    except OSError:
        return None
    return data if hashlib.sha256(data).hexdigest() == blob.name else None


def _is_trustworthy(path: Path, sha256: str) -> bool:
    status = path.lstat()
    if not stat.S_ISREG(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & stat.S_IWOTH:
        return False
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest() == sha256


class Ingest:
    """An in-progress blob write. Exiting without ``commit`` keeps the partial file for resuming."""

    def __init__(self, path: Path, store: ContentStore) -> None:
        self._path = path
        self._store = store
        self._file = path.open("a+b")
        self._hash = hashlib.sha256()
        self.offset = 0
        self._file.seek(0)
        while piece := self._file.read(_PIECE_BYTES):
            self._hash.update(piece)
            self.offset += len(piece)

    def write(self, data: bytes) -> None:
        self._file.write(data)
        self._hash.update(data)
        self.offset += len(data)

    @property
    def digest(self) -> str:
        """The digest of what has been written so far."""
        return "sha256:" + self._hash.hexdigest()

    def flush(self) -> None:
        self._file.flush()

    def restart(self) -> None:
        self._file.truncate(0)
        self._hash = hashlib.sha256()
        self.offset = 0

    def commit(self, digest: str, size: int) -> None:
        """Verify the digest and size, fsync and publish the blob. On a mismatch it is discarded."""
        actual = self.digest
        if actual != digest or self.offset != size:
            self._path.unlink()
            raise ImageError(f"content is {actual} with {self.offset} bytes, expected {digest} with {size} bytes")
        self._file.flush()
        # a write that fails on a full disk can leave bytes behind that were never hashed
        if (stored := os.fstat(self._file.fileno()).st_size) != size:
            self._path.unlink()
            raise ImageError(f"{stored} bytes were stored for {digest}, which has {size}")
        os.fsync(self._file.fileno())
        self._path.replace(self._store.path(digest))
        self._store.share(digest)
        fsync_dir(self._store.blobs)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._file.close()

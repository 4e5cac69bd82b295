"""A cache of blobs that several content stores share, and that outlasts them. See docs/format/simulation.md.

A store takes a hard link or a copy and verifies that, so the cache may lose or damage any file at any time. A failure
of the cache only costs a download. The cache also notes what each tag last meant, for when a registry is unavailable.
"""

import errno
import fcntl
import hashlib
import logging
import math
import os
import shutil
from pathlib import Path

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.images.cache_limits import mark_used, trim_dependencies
from sextant._shared.images.content import ContentStore, read_manifest
from sextant._shared.images.oci.reference import is_digest

CACHE_LINK = "test-image-cache"
"""The symbolic link in a data directory that leads its runtime to a cache."""
LIMIT_BYTES = 5 << 30
_TAGS = "tags-v1"

logger = logging.getLogger("sextant.images.cache")


class CachedContentStore(ContentStore):
    """A content store that adds its blobs to the directory ``cache``, and restores blobs from there."""

    def __init__(self, directory: Path, cache: Path, limit_bytes: int = LIMIT_BYTES) -> None:
        super().__init__(directory)
        self._cache = cache
        self._limit_bytes = limit_bytes

    def restore(self, digest: str, size: int) -> bool:
        if not self.has(digest, size):
            try:
                self._take(self.path(digest))
            except FileNotFoundError:
                return False
            except OSError as error:
                logger.warning("%s is not taken from the cache: %s", digest, error)
        return self.has(digest, size)

    def can_restore(self, digest: str) -> bool:
        """Whether the store or the cache has a blob. One in the cache is not verified yet."""
        return self.has(digest) or os.access(self._cache / self.path(digest).name, os.R_OK)

    def find_manifest(self, digest: str) -> bytes | None:
        cached = self._cache / self.path(digest).name
        mark_used(cached)
        return super().find_manifest(digest) or read_manifest(cached)

    def tagged(self, name: str) -> str:
        """Return the digest that a full image name last resolved to, or "" if that is not known."""
        try:
            digest = self._tag_file(name).read_text(errors="replace").strip()
        except OSError:
            return ""
        return digest if is_digest(digest) else ""

    def remember_tag(self, name: str, digest: str) -> None:
        if self.tagged(name) == digest:
            return
        try:
            (self._cache / _TAGS).mkdir(exist_ok=True)
            write_atomic(self._tag_file(name), f"{digest}\n".encode())
        except OSError as error:
            logger.warning("the digest of %s is not cached: %s", name, error)

    def _tag_file(self, name: str) -> Path:
        return self._cache / _TAGS / hashlib.sha256(name.encode()).hexdigest()

    def _take(self, blob: Path) -> None:
        cached = self._cache / blob.name
        draft = self.ingests / f"cached-{os.urandom(8).hex()}"
        try:
            _link_or_copy(cached, draft)
            with draft.open("rb") as file:
                is_intact = hashlib.file_digest(file, "sha256").hexdigest() == blob.name
            if is_intact:
                mark_used(cached)
                draft.replace(blob)
            else:
                logger.warning("%s is damaged, and is deleted", cached)
                cached.unlink()
        finally:
            draft.unlink(missing_ok=True)

    def share(self, digest: str) -> None:
        try:
            self._add(self.path(digest))
        except OSError as error:
            logger.warning("%s is not cached: %s", digest, error)

    def _add(self, blob: Path) -> None:
        cached = self._cache / blob.name
        room = self._limit_bytes - blob.stat().st_size
        lock = os.open(self._cache, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if room >= 0 and not cached.exists():
                trim_dependencies(self._cache, math.inf, limit=room)  # no store needs a file that it has just used
                _link_or_copy(blob, cached)
        finally:
            os.close(lock)


def _link_or_copy(source: Path, target: Path) -> None:
    """Create ``target`` whole or, even after a kill, not at all."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        with source.open("rb") as original:
            nameless = os.open(target.parent, os.O_TMPFILE | os.O_WRONLY, 0o600)
            with os.fdopen(nameless, "wb") as copy:
                shutil.copyfileobj(original, copy)
                copy.flush()
                # only with a descriptor does Python call linkat(2), which follows the link
                os.link(f"/proc/self/fd/{nameless}", target, src_dir_fd=nameless)

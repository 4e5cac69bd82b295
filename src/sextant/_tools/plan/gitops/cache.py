"""What helm and kustomize have rendered in earlier runs. The format is in ``docs/format/simulation.md``.

A rendering may hold secrets, or values from a cluster. So each is encrypted and authenticated under a key that is
derived from its inputs: only a run that could render it can read it, and a damaged entry counts as absent.
"""

import hmac
import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.platform.files import make_private_dir, replace

MAX_BYTES = 512 << 20
MAX_AGE_SECONDS = 7 * 24 * 3600
"""Charts make certificates and timestamps, which must not get old."""
_FOLDER = "renderings-v1"
_NONCE_BYTES = 12


class RenderingCache:
    """Stores bytes by a digest of their inputs. If it cannot write, it tells ``warn`` once and only reads."""

    def __init__(self, parent: Path, clock: Clock, warn: Callable[[str], None]) -> None:
        self._folder = parent / _FOLDER
        self._clock = clock
        self._warn = warn
        self._bytes_left = MAX_BYTES

    def get(self, inputs: str) -> bytes | None:
        path, cipher = self._entry(inputs)
        try:
            status = path.stat()
            if self._is_old(status) or status.st_size > MAX_BYTES:
                return None
            sealed = path.read_bytes()
            return cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
        except OSError, InvalidTag, ValueError:  # it is rendered anew, and replaced
            return None

    def put(self, inputs: str, rendering: bytes) -> None:
        if len(rendering) >= self._bytes_left:
            return
        self._bytes_left -= len(rendering)
        path, cipher = self._entry(inputs)
        nonce = os.urandom(_NONCE_BYTES)
        try:
            make_private_dir(self._folder, parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=self._folder, delete=False) as file:
                file.write(nonce + cipher.encrypt(nonce, rendering, None))
            replace(Path(file.name), path)
        except OSError as error:
            self._bytes_left = 0
            self._warn(f"Renderings are not cached in {self._folder}: {error.strerror}")

    def trim(self) -> None:
        """Delete the old entries, and then the oldest until the rest fit. Other runs may do so at the same time."""
        if self._bytes_left == MAX_BYTES or not self._folder.is_dir():
            return
        entries = {}
        for path in self._folder.glob("*"):
            with suppress(FileNotFoundError):
                entries[path] = path.lstat()
        total = 0
        for path, status in sorted(entries.items(), key=lambda entry: -entry[1].st_mtime):
            total += status.st_size
            if total > MAX_BYTES or self._is_old(status):
                with suppress(FileNotFoundError, PermissionError):  # Windows keeps a file that another run reads
                    path.unlink()

    def _is_old(self, status: os.stat_result) -> bool:
        return abs(self._clock.now() - status.st_mtime) > MAX_AGE_SECONDS

    def _entry(self, inputs: str) -> tuple[Path, AESGCM]:
        name, key = (hmac.digest(inputs.encode(), purpose, "sha256") for purpose in (b"name", b"key"))
        return self._folder / name.hex(), AESGCM(key)

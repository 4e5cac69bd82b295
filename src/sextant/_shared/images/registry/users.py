"""Registry users: HTTP basic authentication against an htpasswd file of bcrypt hashes."""

import logging
import re
import stat
from pathlib import Path

from sextant._shared.foundation.formats.encodings import read_text
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.wire.http.basic_auth import parse_basic_header
from sextant._shared.wire.http.passwords import PasswordVerifier

_ENTRY = re.compile(rb"([^:]+):(\$2[aby]\$[0-3][0-9]\$[./A-Za-z0-9]{53})")

logger = logging.getLogger("sextant.registry")


class Users:
    """The users that an htpasswd file has now. Verified passwords are cached, as bcrypt is slow."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._version = _version_of(file)
        self._hashes = _read_hashes(file)
        self._verifier = PasswordVerifier()

    def _reload(self) -> None:
        if (version := _version_of(self._file)) == self._version:
            return
        self._version = version
        try:
            self._hashes = _read_hashes(self._file)
        except (OSError, InvalidArgumentError) as problem:
            self._hashes = {}
            logger.warning("every login is refused until the file is corrected: %s", problem)

    async def authenticate(self, authorization: str) -> str | None:
        try:
            user, password = parse_basic_header(authorization)
        except ValueError:
            return None
        self._reload()
        return user.decode(errors="replace") if await self._verifier.verify(self._hashes, user, password) else None


def _version_of(file: Path) -> tuple[int, ...] | None:
    """Return what changes with a file's content; None if it is absent, or a pipe that can be read only once."""
    try:
        found = file.stat()
    except OSError:
        return None
    return (found.st_ino, found.st_ctime_ns, found.st_size) if stat.S_ISREG(found.st_mode) else None


def _read_hashes(file: Path) -> dict[bytes, str]:
    content = read_text(file, "surrogateescape").encode(errors="surrogateescape")  # names are compared as bytes
    hashes = {}
    for number, line in enumerate(map(bytes.strip, content.splitlines()), 1):
        if entry := _ENTRY.fullmatch(line):
            hashes[entry[1]] = entry[2].decode()
        elif line and not line.startswith(b"#"):
            raise InvalidArgumentError(f"{file}:{number}: expected USER:BCRYPT-HASH, as 'htpasswd -B' writes")
    if not hashes:
        raise InvalidArgumentError(f"{file}: no users")
    return hashes

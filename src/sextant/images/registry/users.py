"""Registry users: HTTP basic authentication against an htpasswd file of bcrypt hashes."""

import re
from pathlib import Path

from sextant.images.errors import InvalidArgumentError
from sextant.images.oci.documents import as_utf8
from sextant.wire.http.basic_auth import parse_basic_header
from sextant.wire.http.passwords import PasswordVerifier

_ENTRY = re.compile(rb"([^:]+):(\$2[aby]\$[0-3][0-9]\$[./A-Za-z0-9]{53})")


class Users:
    """The htpasswd users. Verified passwords are cached, to avoid running bcrypt on every request."""

    def __init__(self, file: Path) -> None:
        self._hashes: dict[bytes, str] = {}
        for number, line in enumerate(map(bytes.strip, as_utf8(file.read_bytes()).splitlines()), 1):
            if entry := _ENTRY.fullmatch(line):
                self._hashes[entry[1]] = entry[2].decode()
            elif line and not line.startswith(b"#"):
                raise InvalidArgumentError(f"{file}:{number}: expected USER:BCRYPT-HASH, as 'htpasswd -B' writes")
        if not self._hashes:
            raise InvalidArgumentError(f"{file}: no users")
        self._verifier = PasswordVerifier()

    async def authenticate(self, authorization: str) -> str | None:
        try:
            user, password = parse_basic_header(authorization)
        except ValueError:
            return None
        return user.decode(errors="replace") if await self._verifier.verify(self._hashes, user, password) else None

"""Who asks: HTTP basic authentication against an htpasswd file of bcrypt hashes."""

import asyncio
import base64
import hmac
import os
import re
from pathlib import Path

import bcrypt

from sextant.images.errors import InvalidArgumentError
from sextant.images.oci.documents import as_utf8

_ENTRY = re.compile(rb"([^:]+):(\$2[aby]\$[0-3][0-9]\$[./A-Za-z0-9]{53})")
_BCRYPT_BYTES = 72


class Users:
    """A password that was right once is recognised without bcrypt, as clients send it with every request."""

    def __init__(self, file: Path) -> None:
        self._hashes: dict[bytes, bytes] = {}
        for number, line in enumerate(map(bytes.strip, as_utf8(file.read_bytes()).splitlines()), 1):
            if entry := _ENTRY.fullmatch(line):
                self._hashes[entry[1]] = entry[2]
            elif line and not line.startswith(b"#"):
                raise InvalidArgumentError(f"{file}:{number}: expected USER:BCRYPT-HASH, as 'htpasswd -B' writes")
        if not self._hashes:
            raise InvalidArgumentError(f"{file}: no users")
        self._secret = os.urandom(32)
        self._accepted: dict[bytes, bytes] = {}
        self._hashing = asyncio.Semaphore(2)

    async def authenticate(self, authorization: str) -> str | None:
        scheme, _, encoded = authorization.partition(" ")
        try:
            user, _, password = base64.b64decode(encoded).partition(b":")
        except ValueError:
            return None
        if scheme.lower() != "basic" or not user:
            return None
        mark = hmac.digest(self._secret, password, "sha256")
        if not hmac.compare_digest(self._accepted.get(user, b""), mark):
            # an unknown name takes as long as a wrong password
            hashed = self._hashes.get(user) or next(iter(self._hashes.values()))
            async with self._hashing:
                is_right = await asyncio.to_thread(bcrypt.checkpw, password[:_BCRYPT_BYTES], hashed)
            if not is_right or user not in self._hashes:
                return None
            self._accepted[user] = mark
        return user.decode(errors="replace")

"""Parsing of htpasswd files and verification of their password hashes."""

import base64
import hashlib
import hmac
import re
from collections.abc import Iterable
from typing import Final

from sextant._shared.wire.http.passwords import matches_bcrypt

_APR1: Final = "$apr1$"
_OTHER_HASH: Final = re.compile(r"\$([1-8]|2x|g?y|sha1|md5|scrypt|argon2\w*|pbkdf2[\w-]*)[$,]")
_ALPHABET: Final = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_ORDER: Final = ((0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5))


def read_entries(lines: Iterable[str]) -> dict[str, str]:
    """Parse htpasswd lines into password hashes by user name, skipping comments and empty lines."""
    entries = {}
    for line in lines:
        name, colon, kept = line.strip().partition(":")
        if colon and not name.startswith("#"):
            entries[name] = kept
    return entries


def is_unsupported(kept: str) -> bool:
    """Whether ``kept`` is a hash of a known scheme that cannot be verified here, such as SHA-512 crypt (``$6$``)."""
    return _OTHER_HASH.match(kept) is not None


def is_right(password: str, kept: str) -> bool:
    """Verify ``password`` against the stored hash ``kept``: bcrypt, ``$apr1$``, ``{SHA}``, ``{SSHA}`` or plain text."""
    given = password.encode(errors="surrogateescape")
    if kept.startswith(("$2a$", "$2b$", "$2y$")):
        return matches_bcrypt(given, kept)
    if kept.startswith(_APR1):
        salt = kept[len(_APR1) :].partition("$")[0]
        return hmac.compare_digest(apr1(given, salt), kept)
    if kept.startswith("{SHA}"):
        digest = hashlib.sha1(given).digest()  # noqa: S324 - what the file has
        return hmac.compare_digest(base64.b64encode(digest).decode(), kept[5:])
    if kept.startswith("{SSHA}"):
        raw = base64.b64decode(kept[6:])
        return hmac.compare_digest(hashlib.sha1(given + raw[20:]).digest(), raw[:20])  # noqa: S324 - what the file has
    return not is_unsupported(kept) and hmac.compare_digest(given, kept.encode())


def apr1(password: bytes, salt: str) -> str:
    """Hash a password with Apache's MD5 scheme (``$apr1$``), which is crypt(3)'s ``$1$`` with another prefix."""
    md5, pepper = hashlib.md5, salt.encode()
    inner = md5(password + pepper + password).digest()
    start = password + _APR1.encode() + pepper
    start += b"".join(inner[: min(16, len(password) - position)] for position in range(0, len(password), 16))
    length = len(password)
    while length:
        start += b"\x00" if length & 1 else password[:1]
        length >>= 1
    digest = md5(start).digest()
    for number in range(1000):
        text = password if number & 1 else digest
        text += pepper if number % 3 else b""
        text += password if number % 7 else b""
        digest = md5(text + (digest if number & 1 else password)).digest()
    encoded = "".join(
        _digits((digest[first] << 16) | (digest[second] << 8) | digest[third], 4) for first, second, third in _ORDER
    )
    return f"{_APR1}{salt}${encoded}{_digits(digest[11], 2)}"


def _digits(value: int, count: int) -> str:
    return "".join(_ALPHABET[(value >> (6 * place)) & 63] for place in range(count))

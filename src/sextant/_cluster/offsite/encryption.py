"""Encrypting archives in the age format, with pyrage (the ``age`` extra). Encrypting needs only public keys."""

import io
import os
from collections.abc import Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.extras import import_extra
from sextant._shared.foundation.formats.encodings import read_text

_HEADERS = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----")
_PUBLIC_KEYS = ("age1", "ssh-ed25519 ", "ssh-rsa ")


class EncryptionError(SextantError, ValueError):
    """A key is unusable, or an archive cannot be encrypted or decrypted."""


def require_public_keys(recipients: Sequence[str]) -> None:
    """Refuse what is plainly no public key, without repeating it: it may be the private one."""
    if not all(recipient.strip().startswith(_PUBLIC_KEYS) for recipient in recipients):
        raise EncryptionError("a recipient must be a public key: age1..., ssh-ed25519 ... or ssh-rsa ...")


def is_encrypted(archive: Path) -> bool:
    with archive.open("rb") as file:
        return begins_encrypted(file)


def begins_encrypted(file: io.BufferedReader) -> bool:
    """Whether an open archive is encrypted. Nothing is consumed, so it may be a pipe."""
    return file.peek(max(map(len, _HEADERS))).startswith(_HEADERS)


def parse_recipients(recipients: Sequence[str]) -> list[Any]:
    require_public_keys(recipients)
    parsed = []
    for text in map(str.strip, recipients):
        pyrage = import_extra("pyrage", "age")
        try:
            parsed.append((pyrage.x25519 if text.startswith("age1") else pyrage.ssh).Recipient.from_str(text))
        except pyrage.RecipientError as error:
            raise EncryptionError(f"the recipient {text[:70]!r} is no X25519 or SSH public key: {error}") from error
    return parsed


def read_identities(file: Path) -> list[Any]:
    """Read the private keys in a file of age-keygen, or an SSH key without a passphrase."""
    pyrage = import_extra("pyrage", "age")
    text = read_text(file, "replace")
    lines = [line for line in map(str.strip, text.splitlines()) if line and not line.startswith("#")]
    try:
        if lines and lines[0].startswith("-----BEGIN"):
            return [pyrage.ssh.Identity.from_buffer("\n".join([*lines, ""]).encode())]
        return [pyrage.x25519.Identity.from_str(line) for line in lines or [""]]
    except pyrage.IdentityError as error:
        expected = "AGE-SECRET-KEY-1... or an SSH key without a passphrase"
        raise EncryptionError(f"{file} is no private key: {error} (expected {expected})") from error


def encrypted(archive: Path, recipients: list[Any], size: int) -> Generator[bytes]:
    """Yield the encrypted archive in pieces of ``size`` bytes, and a shorter last one."""
    pyrage = import_extra("pyrage", "age")
    try:
        yield from _filtered(pyrage.encrypt_io, archive, recipients, size)
    except pyrage.EncryptError as error:
        raise EncryptionError(f"the backup cannot be encrypted: {error}") from error


def decrypted(archive: Path, identities: list[Any], size: int) -> Generator[bytes]:
    """Yield the decrypted archive. It is known to be whole only when the iteration has ended without an error."""
    pyrage = import_extra("pyrage", "age")
    try:
        yield from _filtered(pyrage.decrypt_io, archive, identities, size)
    except (pyrage.DecryptError, OSError) as error:
        raise EncryptionError(f"the backup is damaged, or was encrypted for another key: {error}") from error


def _filtered(function: Any, archive: Path, keys: list[Any], size: int) -> Generator[bytes]:
    """Run a function of pyrage in a thread that writes to a pipe.

    So an interrupt or a failed write is raised in the consumer as itself, and never passes through the library.
    """

    def work() -> None:
        with os.fdopen(writing, "wb") as target, archive.open("rb") as source:
            function(source, target, keys)

    reading, writing = os.pipe()
    with ThreadPoolExecutor(1) as pool, os.fdopen(reading, "rb") as pipe:
        done = pool.submit(work)
        while piece := pipe.read(size):
            yield piece
        done.result()

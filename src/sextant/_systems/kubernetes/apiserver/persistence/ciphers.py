"""Encryption at rest, in kube-apiserver's stored form: ``k8s:enc:PROVIDER:v1:KEY:`` and the bytes."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Protocol

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import ciphers, padding
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, Section, read_config_file

ENCRYPTED = b"k8s:enc:"
_NONCE_BYTES, _BLOCK_BYTES = 12, 16
_SOME = msgspec.Meta(min_length=1)


class Cipher(Protocol):
    """An encryption provider. ``place`` is the value's key in the store."""

    prefix: bytes

    def seal(self, value: bytes, place: bytes, /) -> bytes: ...

    def open(self, value: bytes, place: bytes, /) -> bytes | None:
        """Decrypt a value. Returns None if this cipher did not encrypt it."""
        ...


class _Key(Section):
    name: Annotated[str, _SOME]
    secret: bytes

    def __post_init__(self) -> None:
        if len(self.secret) not in {16, 24, 32}:
            raise ValueError(f"the secret of key {self.name!r} has {len(self.secret)} bytes, want 16, 24 or 32")

    def __repr__(self) -> str:
        return f"<key {self.name}>"


class _Identity:
    prefix = b""

    def seal(self, value: bytes, _place: bytes) -> bytes:
        return value

    def open(self, value: bytes, _place: bytes) -> bytes | None:
        return None if value.startswith(ENCRYPTED) else value


class _GCM:
    def __init__(self, key: _Key) -> None:
        self.prefix = ENCRYPTED + f"aesgcm:v1:{key.name}:".encode()
        self._aes = AESGCM(key.secret)

    def seal(self, value: bytes, place: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._aes.encrypt(nonce, value, place)

    def open(self, value: bytes, place: bytes) -> bytes | None:
        try:
            return self._aes.decrypt(value[:_NONCE_BYTES], value[_NONCE_BYTES:], place)
        except InvalidTag, ValueError:
            return None


class _CBC:
    def __init__(self, key: _Key) -> None:
        self.prefix = ENCRYPTED + f"aescbc:v1:{key.name}:".encode()
        self._aes = ciphers.algorithms.AES(key.secret)

    def seal(self, value: bytes, _place: bytes) -> bytes:
        vector, padder = os.urandom(_BLOCK_BYTES), padding.PKCS7(8 * _BLOCK_BYTES).padder()
        encryptor = ciphers.Cipher(self._aes, ciphers.modes.CBC(vector)).encryptor()
        return vector + encryptor.update(padder.update(value) + padder.finalize()) + encryptor.finalize()

    def open(self, value: bytes, _place: bytes) -> bytes | None:
        unpadder = padding.PKCS7(8 * _BLOCK_BYTES).unpadder()
        try:
            decryptor = ciphers.Cipher(self._aes, ciphers.modes.CBC(value[:_BLOCK_BYTES])).decryptor()
            return unpadder.update(decryptor.update(value[_BLOCK_BYTES:]) + decryptor.finalize()) + unpadder.finalize()
        except ValueError:
            return None


class _Keys(Section):
    keys: Annotated[list[_Key], _SOME]


class _Provider(Section):
    identity: JSONObject | None = None
    aesgcm: _Keys | None = None
    aescbc: _Keys | None = None
    secretbox: JSONObject | None = None
    kms: JSONObject | None = None

    def __post_init__(self) -> None:
        given = [name for name in self.__struct_fields__ if getattr(self, name) is not None]
        if given not in (["identity"], ["aesgcm"], ["aescbc"]):
            raise ValueError(f"a provider is exactly one of aesgcm, aescbc and identity here, not {given}")

    def ciphers(self) -> Sequence[Cipher]:
        if self.aesgcm is not None:
            return [_GCM(key) for key in self.aesgcm.keys]
        return [_Identity()] if self.aescbc is None else [_CBC(key) for key in self.aescbc.keys]


class _Entry(Section):
    resources: Annotated[list[str], _SOME]
    providers: Annotated[list[_Provider], _SOME]

    def __post_init__(self) -> None:
        for name in self.resources:
            if name == "*" or name != name.lower() or (name.endswith(".*") and name != "*.*"):
                raise ValueError(f"{name!r} names no resource: want secrets, deployments.apps, *.apps, *. or *.*")


class EncryptionConfig(ConfigFile):
    resources: Annotated[list[_Entry], _SOME]

    def __post_init__(self) -> None:
        earlier: set[str] = set()
        for name in (name for entry in self.resources for name in entry.resources):
            if masks := earlier & {"*.*", f"*.{name.partition('.')[2]}"}:
                raise ValueError(f'resource "{name}" is masked by earlier rule "{min(masks)}"')
            earlier.add(name)

    def ciphers_of(self, group: str, plural: str) -> list[Cipher]:
        """Return a resource's ciphers, or none if it is not configured. The first encrypts; all may decrypt."""
        return [cipher for provider in self.providers_of(group, plural) for cipher in provider.ciphers()]

    def providers_of(self, group: str, plural: str) -> list[_Provider]:
        for names in ({f"{plural}.{group}", f"{plural}.{group}".rstrip(".")}, {f"*.{group}"}, {"*.*"}):
            if entries := [resource for resource in self.resources if not names.isdisjoint(resource.resources)]:
                return [provider for entry in entries for provider in entry.providers]
        return []


def read_encryption_config(file: Path) -> EncryptionConfig:
    return read_config_file(file, "EncryptionConfiguration", EncryptionConfig)

"""Signing keys in PEM, and in cosign's encrypted form. The key alone decides the algorithm; a signature cannot."""

import hashlib
import os
import re
import textwrap
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import msgspec
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

from sextant._shared.foundation.formats.encodings import decode_text
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.documents import decode, from_base64, to_base64

HASHES: dict[str, hashes.HashAlgorithm] = {
    algorithm.name: algorithm for algorithm in (hashes.SHA224(), hashes.SHA256(), hashes.SHA384(), hashes.SHA512())
}
_CURVE_HASHES = {"secp384r1": "sha384", "secp521r1": "sha512"}
_ENCRYPTED = re.compile(rb"-----BEGIN ENCRYPTED (?:SIGSTORE|COSIGN) PRIVATE KEY-----([^-]*)-----END")
_PUBLIC = re.compile(rb"-----BEGIN (?:RSA )?PUBLIC KEY-----[^-]*-----END (?:RSA )?PUBLIC KEY-----")
_KEY_INFO = serialization.PublicFormat.SubjectPublicKeyInfo
_Public = ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey | rsa.RSAPublicKey
_Private = ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey


@dataclass(frozen=True, slots=True)
class PublicKey:
    """A verification key. An empty ``hash_name`` selects Sigstore's default hash for the key type."""

    key: _Public
    hash_name: str = ""

    @classmethod
    def of(cls, key: object, place: str, hash_name: str = "") -> PublicKey:
        if not isinstance(key, _Public):
            raise InvalidArgumentError(f"{place}: the key is none of ECDSA, Ed25519 and RSA")
        return cls(key, hash_name)

    @property
    def hash(self) -> hashes.HashAlgorithm:
        curve = self.key.curve.name if isinstance(self.key, ec.EllipticCurvePublicKey) else ""
        return HASHES[self.hash_name or _CURVE_HASHES.get(curve, "sha256")]

    @property
    def fingerprint(self) -> bytes:
        return hashlib.sha256(self.key.public_bytes(serialization.Encoding.DER, _KEY_INFO)).digest()

    def pem(self) -> bytes:
        return self.key.public_bytes(serialization.Encoding.PEM, _KEY_INFO)

    def has_signed(self, message: bytes, signature: bytes) -> bool:
        try:
            if isinstance(self.key, ec.EllipticCurvePublicKey):
                self.key.verify(signature, message, ec.ECDSA(self.hash))
            elif isinstance(self.key, rsa.RSAPublicKey):
                self.key.verify(signature, message, padding.PKCS1v15(), self.hash)
            else:
                self.key.verify(signature, message)
        except InvalidSignature:
            return False
        return True


@dataclass(frozen=True, slots=True)
class PrivateKey:
    key: _Private

    @classmethod
    def generate(cls) -> PrivateKey:
        return cls(ec.generate_private_key(ec.SECP256R1()))

    @property
    def public(self) -> PublicKey:
        return PublicKey(self.key.public_key())

    def sign(self, message: bytes) -> bytes:
        if isinstance(self.key, ec.EllipticCurvePrivateKey):
            return self.key.sign(message, ec.ECDSA(self.public.hash))
        if isinstance(self.key, rsa.RSAPrivateKey):
            return self.key.sign(message, padding.PKCS1v15(), self.public.hash)
        return self.key.sign(message)

    def encrypted_pem(self, password: bytes) -> bytes:
        """Return the private key as a password-encrypted PEM file, in the format of ``cosign.key``."""
        plain = self.key.private_bytes(
            serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        derivation = _Derivation("scrypt", _Cost(1 << 16, 8, 1), os.urandom(32))
        boxed = derivation.box(password).encrypt(plain)
        sealed = _Sealed(derivation, _Cipher("nacl/secretbox", boxed.nonce), boxed.ciphertext)
        body, label = textwrap.fill(to_base64(msgspec.json.encode(sealed)), 64), "ENCRYPTED SIGSTORE PRIVATE KEY"
        return f"-----BEGIN {label}-----\n{body}\n-----END {label}-----\n".encode()


class _Cost(msgspec.Struct):
    N: Annotated[int, msgspec.Meta(ge=2, le=1 << 17)]
    r: Literal[8]
    p: Literal[1]


class _Derivation(msgspec.Struct):
    name: Literal["scrypt"]
    params: _Cost
    salt: bytes

    def box(self, password: bytes) -> Any:
        from nacl.secret import SecretBox  # noqa: PLC0415 - processes that only verify do without libsodium

        cost = self.params
        return SecretBox(
            hashlib.scrypt(password, salt=self.salt, n=cost.N, r=cost.r, p=cost.p, maxmem=1 << 28, dklen=32)
        )


class _Cipher(msgspec.Struct):
    name: Literal["nacl/secretbox"]
    nonce: bytes


class _Sealed(msgspec.Struct):
    kdf: _Derivation
    cipher: _Cipher
    ciphertext: bytes


def load_public_keys(pem: bytes, place: str, hash_name: str = "") -> list[PublicKey]:
    """Parse all public keys in ``pem``; it is an error if there is none.

    ``place`` names the source in errors. ``hash_name`` is the keys' signature hash, or "" for Sigstore's default.
    """
    blocks = _PUBLIC.findall(decode_text(pem, place, "replace").encode())
    try:
        keys = [serialization.load_pem_public_key(block) for block in blocks]
    except (ValueError, UnsupportedAlgorithm) as problem:
        raise InvalidArgumentError(f"{place}: the public key is damaged") from problem
    if not keys:
        raise InvalidArgumentError(f"{place}: no public key in PEM (-----BEGIN PUBLIC KEY-----)")
    return [PublicKey.of(key, place, hash_name) for key in keys]


def load_private_key(pem: bytes, password: bytes, place: str) -> PrivateKey:
    from nacl.exceptions import CryptoError  # noqa: PLC0415 - processes that only verify do without libsodium

    pem = decode_text(pem, place, "replace").encode()
    try:
        if found := _ENCRYPTED.search(pem):
            sealed = decode(from_base64("".join(found[1].decode().split()), place), _Sealed, place)
            plain = sealed.kdf.box(password).decrypt(sealed.ciphertext, sealed.cipher.nonce)
            key = serialization.load_der_private_key(plain, None)
        else:
            key = serialization.load_pem_private_key(pem, password if b"ENCRYPTED" in pem else None)
    except (CryptoError, ValueError, TypeError, UnsupportedAlgorithm) as problem:
        raise InvalidArgumentError(f"{place}: not a private key, or the password is wrong") from problem
    if not isinstance(key, _Private):
        raise InvalidArgumentError(f"{place}: the key is none of ECDSA, Ed25519 and RSA")
    return PrivateKey(key)

"""What a rotation leaves in the PKI directory, beside the new keys. See docs/format/machines.md."""

import hashlib
from pathlib import Path
from typing import Final, Literal

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from sextant._shared.foundation.errors import SextantError
from sextant._systems.kubernetes.apiserver.pki.certificates import KeyPair

RECORD_FILE: Final = "rotation.json"
CROSS_CERTIFICATE_FILE: Final = "ca-cross.pem"


class RotationRecord(msgspec.Struct, frozen=True):
    """The history of a cluster's keys."""

    version: Literal[1]
    retired: list[str] = []
    """The fingerprints of the keys that the cluster once had, and no longer trusts."""
    token_generation: str = ""
    """A random name that changes when all tokens are to be revoked."""
    revoked: list[str] = []
    """What ``retired`` held after the last revocation. No snapshot may bring these keys back."""


def load_record(directory: Path) -> RotationRecord:
    try:
        return msgspec.json.decode((directory / RECORD_FILE).read_bytes(), type=RotationRecord)
    except FileNotFoundError:
        return RotationRecord(1)
    except msgspec.DecodeError as error:
        raise SextantError(f"{directory / RECORD_FILE} cannot be read: {error}") from error


def fingerprint(key: PublicKeyTypes) -> str:
    return hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


def fingerprints(bundle: bytes) -> list[str]:
    certificates = x509.load_pem_x509_certificates(bundle) if bundle else []
    return [fingerprint(certificate.public_key()) for certificate in certificates]


def cross_sign(new: x509.Certificate, former: KeyPair) -> bytes:
    """Return the new CA's certificate as issued by the former CA, for peers that know only that one.

    This is "new with old" of RFC 4210, 4.4. Both have one subject, so it does not count towards the path length.
    """
    builder = (
        x509.CertificateBuilder(former.certificate.subject, new.subject, new.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(new.not_valid_before_utc)
        .not_valid_after(new.not_valid_after_utc)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(former.key.public_key()), critical=False)
    )
    for extension in new.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(former.key, hashes.SHA256()).public_bytes(Encoding.PEM)


def chain_of(directory: Path, authority: KeyPair) -> bytes:
    """Return what follows a leaf certificate of ``authority`` in its file: the cross certificate, if it has one."""
    file = directory / CROSS_CERTIFICATE_FILE
    chain = file.read_bytes() if file.exists() else b""
    return chain if fingerprint(authority.key.public_key()) in fingerprints(chain) else b""

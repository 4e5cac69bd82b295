"""The mesh's certificate authority. Times are Unix seconds."""

import datetime as dt
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_address
from typing import Final, NamedTuple, Self

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sextant._shared.foundation.errors import SextantError

FILES: Final = ("ca-key.pem", "ca-cert.pem", "cert-chain.pem", "root-cert.pem", "ca-crl.pem")
DAY: Final = 86400.0
PEER_METADATA_OID: Final = x509.ObjectIdentifier("2.25.132593827916310304474438858912126584203")
"""An object identifier made of a UUID, which needs no registration (ITU-T X.667)."""
ROOT_SECONDS: Final = 3650 * DAY
LONGEST_SECONDS: Final = 90 * DAY
SKEW_SECONDS: Final = 120.0
RENEW_ROOT_SECONDS: Final = 365 * DAY
PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey


class AuthorityError(SextantError):
    """The CA's files or a certificate signing request are invalid."""


class KeyPair(NamedTuple):
    """A certificate chain and its private key, as PEM."""

    chain: str
    key: str


class Authority:
    """A root or intermediate CA, loaded from files with Istio's names. ``roots`` is the mesh's trust bundle.

    Raises:
        AuthorityError: a file is missing or malformed, or the files do not match.

    """

    def __init__(self, files: Mapping[str, bytes], *, is_plugged_in: bool = False) -> None:
        self.files = files
        try:
            self._certificate = x509.load_pem_x509_certificate(files["ca-cert.pem"])
            key = load_pem_private_key(files["ca-key.pem"], None)
            chain, roots = (
                x509.load_pem_x509_certificates(files.get(name) or files["ca-cert.pem"]) for name in FILES[2:4]
            )
            self.revoked = files.get("ca-crl.pem", b"").decode()
            self._revoked_serials = _revoked_serials(self.revoked)
        except (KeyError, ValueError, TypeError, UnsupportedAlgorithm) as error:
            raise AuthorityError(
                f"the certificate authority needs ca-cert.pem and ca-key.pem, and valid PEM in every file: {error}"
            ) from error
        if (
            not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)
            or key.public_key() != self._certificate.public_key()
        ):
            raise AuthorityError("ca-key.pem is not the RSA or ECDSA key of ca-cert.pem")
        if not any(
            isinstance(extension.value, x509.BasicConstraints) and extension.value.ca
            for extension in self._certificate.extensions
        ):
            raise AuthorityError("ca-cert.pem is not authorized to sign other certificates")
        self.is_plugged_in = is_plugged_in
        self._key = key
        self._intermediates = [_pem(certificate) for certificate in _path_to_root(self._certificate, chain, roots)]
        self.roots = "".join(map(_pem, roots))
        self.signer = _pem(self._certificate)

    @classmethod
    def create(cls, trust_domain: str, now: float) -> Self:
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, trust_domain)])
        return cls({"ca-key.pem": _private(key).encode(), "ca-cert.pem": _root(key, name, now - ROOT_SECONDS, now)})

    def renewed(self, now: float) -> Self | None:
        """Return a generated root with a later expiry if it is in its last year, and otherwise None.

        The key and the subject stay, as in istiod, so the old and the new root verify the same certificates.
        A CA that the user provided is never changed.
        """
        root, key = self._certificate, self._key
        begin, end = root.not_valid_before_utc.timestamp(), root.not_valid_after_utc.timestamp()
        is_generated = (
            not self.is_plugged_in
            and self.files.keys() == set(FILES[:2])
            and [attribute.oid for attribute in root.subject] == [NameOID.ORGANIZATION_NAME]
            and root.issuer == root.subject
            and end - begin >= ROOT_SECONDS
        )
        if now < end - RENEW_ROOT_SECONDS or not is_generated or not isinstance(key, ec.EllipticCurvePrivateKey):
            return None
        return type(self)({**self.files, "ca-cert.pem": _root(key, root.subject, begin, now)})

    def check_current(self, now: float) -> None:
        """Raise ``AuthorityError`` if the CA certificate is not currently valid."""
        if (end := self._certificate.not_valid_after_utc).timestamp() <= now:
            raise AuthorityError(f"ca-cert.pem has expired at {end:%Y-%m-%dT%H:%M:%SZ}")

    def is_revoked(self, der: bytes) -> bool:
        """Whether a list in ``ca-crl.pem`` names this DER certificate. Its issuers are not looked up."""
        if not (der and self._revoked_serials):
            return False
        certificate = x509.load_der_x509_certificate(der)
        return (certificate.issuer, certificate.serial_number) in self._revoked_serials

    def issue(self, names: Sequence[str], now: float, seconds: float = DAY, *, peer: str = "") -> KeyPair:
        """Generate a private key and issue a certificate for SPIFFE IDs, host names or IP addresses.

        ``peer`` is the workload's peer metadata. It becomes an ``otherName``, which no policy takes for an identity.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        return KeyPair("".join(self._chain(key.public_key(), names, now, seconds, peer)), _private(key))

    def sign(
        self, request: x509.CertificateSigningRequest, identity: str, now: float, seconds: float, *, peer: str = ""
    ) -> list[str]:
        """Sign the CSR ``request`` for the SPIFFE ID ``identity``, valid for ``seconds``.

        The CSR's own names are ignored. ``peer`` is as for ``issue``.

        Returns the certificate chain, which ends in the roots.

        Raises:
            AuthorityError: the CSR's signature is invalid, the key is weak, the lifetime too long, or the CA has
              expired.

        """
        self.check_current(now)
        key = request.public_key()
        if not request.is_signature_valid:
            raise AuthorityError("the certificate request is not signed by its own key")
        if not isinstance(key, PublicKey) or key.key_size < (2048 if isinstance(key, rsa.RSAPublicKey) else 256):
            raise AuthorityError("the key must be RSA of at least 2048 bits or ECDSA of at least 256")
        if seconds > LONGEST_SECONDS:
            raise AuthorityError(
                f"requested TTL {seconds:.0f}s is greater than the max allowed TTL {LONGEST_SECONDS:.0f}s"
            )
        return [*self._chain(key, [identity], now, seconds, peer), self.roots]

    def _chain(self, key: PublicKey, names: Sequence[str], now: float, seconds: float, peer: str = "") -> list[str]:
        alternatives = [*map(_general_name, names), *([_peer_name(peer)] if peer else [])]
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        # Backdated by its lifetime, so that it stays valid when the clock is set back.
        begin = min(max(now - seconds, self._certificate.not_valid_before_utc.timestamp()), now - SKEW_SECONDS)
        end = min(now + seconds, self._certificate.not_valid_after_utc.timestamp())
        builder = (
            _builder(key, min(begin, end - SKEW_SECONDS), end, is_authority=False)
            .subject_name(x509.Name([]))
            .issuer_name(self._certificate.subject)
            .add_extension(x509.SubjectAlternativeName(alternatives), critical=True)
            .add_extension(uses, critical=False)
        )
        for extension in self._certificate.extensions:
            if isinstance(extension.value, x509.SubjectKeyIdentifier):
                builder = builder.add_extension(
                    x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value), critical=False
                )
        return [_pem(builder.sign(self._key, hashes.SHA256())), *self._intermediates]


@lru_cache(maxsize=1024)
def has_peer_metadata(der: bytes) -> bool:
    """Whether a DER certificate has peer metadata, as that of every sidecar and every other pod has.

    Raises:
        ValueError: the certificate is malformed.

    """
    extensions = x509.load_der_x509_certificate(der).extensions
    names = (name for one in extensions if isinstance(one.value, x509.SubjectAlternativeName) for name in one.value)
    return any(isinstance(name, x509.OtherName) and name.type_id == PEER_METADATA_OID for name in names)


def _revoked_serials(pem: str) -> frozenset[tuple[x509.Name, int]]:
    """Return the issuer and serial number of each entry of each list in ``pem``, which is empty or has a list."""
    blocks = re.findall(r"-----BEGIN X509 CRL-----.*?-----END X509 CRL-----", pem, re.DOTALL) or [pem]
    lists = [x509.load_pem_x509_crl(block.encode()) for block in blocks if block]
    return frozenset((revoked.issuer, entry.serial_number) for revoked in lists for entry in revoked)


def _path_to_root(
    signer: x509.Certificate, chain: Sequence[x509.Certificate], roots: Sequence[x509.Certificate]
) -> list[x509.Certificate]:
    """Build the certificate chain from the signing CA up to one of the trusted roots."""
    path = [signer]
    while path[-1] not in roots:
        issuer = next(
            (
                certificate
                for certificate in (*roots, *chain)
                if certificate not in path and _has_issued(certificate, path[-1])
            ),
            None,
        )
        if issuer is None:
            raise AuthorityError("cert-chain.pem does not lead from ca-cert.pem to a certificate of root-cert.pem")
        path.append(issuer)
    return path[:-1]


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.UniformResourceIdentifier(name) if "://" in name else x509.DNSName(name)


def _peer_name(text: str) -> x509.OtherName:
    """Return peer metadata, which is at most 64 KiB, as a DER UTF8String."""
    data = text.encode()
    size = len(data)
    length = bytes([size]) if size < 0x80 else bytes([0x81, size]) if size < 0x100 else b"\x82" + size.to_bytes(2)
    return x509.OtherName(PEER_METADATA_OID, b"\x0c" + length + data)


def _root(key: ec.EllipticCurvePrivateKey, name: x509.Name, begin: float, now: float) -> bytes:
    builder = _builder(key.public_key(), begin, now + ROOT_SECONDS, is_authority=True)
    return _pem(builder.subject_name(name).issuer_name(name).sign(key, hashes.SHA256())).encode()


def _builder(key: PublicKey, begin: float, end: float, *, is_authority: bool) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=not is_authority,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(dt.datetime.fromtimestamp(begin, dt.UTC))
        .not_valid_after(dt.datetime.fromtimestamp(end, dt.UTC))
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(Encoding.PEM).decode()


def _private(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

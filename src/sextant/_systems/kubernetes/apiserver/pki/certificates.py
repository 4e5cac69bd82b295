"""Making and reading X.509 certificates on ECDSA P-256; nothing here touches a file."""

import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

AUTHORITY_LIFETIME_SECONDS = 10 * 365 * 86400
LEAF_LIFETIME_SECONDS = 365 * 86400
# Clocks of machines in one cluster differ a little: a fresh certificate must be valid on all of them.
CLOCK_SKEW_SECONDS = 300


@dataclass(frozen=True, slots=True)
class Subject:
    """A certificate's subject, alternative names and key usages."""

    common_name: str
    organizations: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    is_server: bool = False
    is_client: bool = True


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return private_key_pem(self.key)


def private_key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )


def public_key_pem(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def load_private_key(pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Read a private key.

    Raises:
        ValueError: it is not a PEM key on an elliptic curve.

    """
    key = serialization.load_pem_private_key(pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError(f"expected an elliptic-curve private key, got {type(key).__name__}")  # noqa: TRY004
    return key


def load_pair(certificate_pem: bytes, key_pem: bytes) -> KeyPair:
    """Load a certificate and its key. From a bundle, the certificate that matches the key is used.

    Raises:
        ValueError: either cannot be parsed, or no certificate matches the key.

    """
    key = load_private_key(key_pem)
    public_key = key.public_key()
    for certificate in x509.load_pem_x509_certificates(certificate_pem):
        if certificate.public_key() == public_key:
            return KeyPair(certificate, key)
    raise ValueError("the private key does not belong to the certificate")


def new_authority(common_name: str, now: float) -> KeyPair:
    """Create a self-signed CA that may sign only leaf certificates."""
    return _authority(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)]), new_key(), now, None)


def renewed_authority(former: KeyPair, now: float) -> KeyPair:
    """Renew a CA certificate with a later expiry.

    The key and subject stay the same, so the old and the new certificate both verify all leaf certificates. So does
    the start date, unless it is after ``now``.
    """
    since = former.certificate.not_valid_before_utc
    return _authority(former.certificate.subject, former.key, now, since if since.timestamp() <= now else None)


def _authority(name: x509.Name, key: ec.EllipticCurvePrivateKey, now: float, since: datetime | None) -> KeyPair:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        _builder(name, name, key.public_key(), now, AUTHORITY_LIFETIME_SECONDS, since)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
    )
    return KeyPair(builder.sign(key, hashes.SHA256()), key)


def issue(
    authority: KeyPair,
    subject: Subject,
    now: float,
    lifetime_seconds: float = LEAF_LIFETIME_SECONDS,
    *,
    since: datetime | None = None,
) -> KeyPair:
    """Issue a leaf certificate with a new key, signed by the CA ``authority``.

    It expires ``lifetime_seconds`` after the Unix time ``now``, but never later than the CA. ``since``, if given,
    backdates the start of its validity.
    """
    key = new_key()
    left = authority.certificate.not_valid_after_utc.timestamp() - now
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, name) for name in subject.organizations]
    attributes.append(x509.NameAttribute(NameOID.COMMON_NAME, subject.common_name))
    builder = (
        _builder(
            x509.Name(attributes),
            authority.certificate.subject,
            key.public_key(),
            now,
            min(lifetime_seconds, left),
            since,
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_leaf_usage(), critical=True)
        .add_extension(x509.ExtendedKeyUsage(_extended_usage(subject)), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()),
            critical=False,
        )
    )
    if subject.names:
        builder = builder.add_extension(x509.SubjectAlternativeName(_general_names(subject.names)), critical=False)
    return KeyPair(builder.sign(authority.key, hashes.SHA256()), key)


def renewal_time(leaf: x509.Certificate) -> float:
    """Return the Unix time at which a leaf certificate is due for renewal: when a fifth of its lifetime is left.

    Backdating does not count towards the lifetime.
    """
    begin, end = leaf.not_valid_before_utc.timestamp(), leaf.not_valid_after_utc.timestamp()
    return end - min(end - begin, LEAF_LIFETIME_SECONDS) / 5


def clock_problem(authority: x509.Certificate, now: float) -> str:
    """Return an error message if ``now`` precedes the CA's creation, as on a board without a clock battery; else ""."""
    if now >= (begin := authority.not_valid_before_utc).timestamp():
        return ""
    return (
        f"the clock is behind: it says {datetime.fromtimestamp(now, UTC):%Y-%m-%d %H:%M} UTC, but the cluster was made "
        f"on {begin:%Y-%m-%d %H:%M} UTC; it starts when the time is set. If the clock is right, let NTP confirm it, "
        "or run 'sextant certs rotate-ca'"
    )


def is_current(pair: KeyPair, authority: KeyPair, subject: Subject, now: float) -> bool:
    """Whether ``pair`` matches ``subject``, is signed by ``authority`` and has a fifth of its lifetime left."""
    certificate = pair.certificate
    if not certificate.not_valid_before_utc.timestamp() <= now <= renewal_time(certificate):
        return False
    try:
        certificate.verify_directly_issued_by(authority.certificate)
    except Exception:  # noqa: BLE001 - InvalidSignature, ValueError, TypeError: each means "not ours"
        return False
    return _names_of(certificate) == {str(name) for name in subject.names} and _identity_of(certificate) == (
        subject.common_name,
        subject.organizations,
    )


def _identity_of(certificate: x509.Certificate) -> tuple[str, tuple[str, ...]]:
    def values(oid: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(attribute.value) for attribute in certificate.subject.get_attributes_for_oid(oid))

    return "".join(values(NameOID.COMMON_NAME)), values(NameOID.ORGANIZATION_NAME)


def _names_of(certificate: x509.Certificate) -> set[str]:
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return set()
    return {str(name.value) for name in extension.value}


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    public_key: ec.EllipticCurvePublicKey,
    now: float,
    lifetime: float,
    since: datetime | None = None,
) -> x509.CertificateBuilder:
    begin = datetime.fromtimestamp(now, UTC).replace(microsecond=0)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(since or begin - timedelta(seconds=CLOCK_SKEW_SECONDS))
        .not_valid_after(begin + timedelta(seconds=int(lifetime)))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _leaf_usage() -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=True,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )


def _extended_usage(subject: Subject) -> list[x509.ObjectIdentifier]:
    usages: list[x509.ObjectIdentifier] = []
    if subject.is_server:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    if subject.is_client:
        usages.append(ExtendedKeyUsageOID.CLIENT_AUTH)
    return usages


def _general_names(names: tuple[str, ...]) -> list[x509.GeneralName]:
    return [_general_name(name) for name in names]


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)

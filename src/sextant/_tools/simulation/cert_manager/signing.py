"""Private keys and X.509 certificates with the contents that cert-manager gives them. No I/O."""

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sextant._tools.simulation.cert_manager.api import CertificateSpec, PrivateKey

Key = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey

_PEM = serialization.Encoding.PEM
_DEFAULT_SIZES = {"RSA": 2048, "ECDSA": 256}
_CURVES = {256: ec.SECP256R1(), 384: ec.SECP384R1(), 521: ec.SECP521R1()}
_DEFAULT_USAGES = ("digital signature", "key encipherment")
_KEY_USAGES = {
    "signing": "digital_signature",
    "digital signature": "digital_signature",
    "content commitment": "content_commitment",
    "key encipherment": "key_encipherment",
    "data encipherment": "data_encipherment",
    "key agreement": "key_agreement",
    "cert sign": "key_cert_sign",
    "crl sign": "crl_sign",
    "encipher only": "encipher_only",
    "decipher only": "decipher_only",
}
_EXTENDED_USAGES = {
    "any": ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE,
    "server auth": ExtendedKeyUsageOID.SERVER_AUTH,
    "client auth": ExtendedKeyUsageOID.CLIENT_AUTH,
    "code signing": ExtendedKeyUsageOID.CODE_SIGNING,
    "email protection": ExtendedKeyUsageOID.EMAIL_PROTECTION,
    "s/mime": ExtendedKeyUsageOID.EMAIL_PROTECTION,
    "timestamping": ExtendedKeyUsageOID.TIME_STAMPING,
    "ocsp signing": ExtendedKeyUsageOID.OCSP_SIGNING,
}


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA's key, and its chain: its own certificate first, and the highest known one last."""

    key: Key
    chain: list[x509.Certificate]


def load_authority(certificates: bytes, key: bytes, root: bytes) -> Authority:
    """Load the ``tls.crt``, ``tls.key`` and ``ca.crt`` of a Secret. Raise ValueError if they cannot sign."""
    if not certificates or not key:
        raise ValueError("it needs the keys tls.crt and tls.key")
    chain = x509.load_pem_x509_certificates(certificates)
    if root and (highest := x509.load_pem_x509_certificates(root)[0]) not in chain:
        chain.append(highest)
    extensions = [extension.value for extension in chain[0].extensions]
    if not any(isinstance(value, x509.BasicConstraints) and value.ca for value in extensions):
        raise ValueError("certificate is not a CA")
    if load_key(key).public_key() != chain[0].public_key():
        raise ValueError("the private key does not belong to the certificate")
    return Authority(load_key(key), chain)


@lru_cache(maxsize=64)  # checking an RSA key takes as long as making one
def load_key(pem: bytes) -> Key:
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (TypeError, UnsupportedAlgorithm) as error:  # as for an encrypted key
        raise ValueError(str(error)) from error
    if not isinstance(key, Key):
        raise ValueError("the private key is not an RSA, ECDSA or Ed25519 key")  # noqa: TRY004 - a fault of the data
    return key


def private_key(wanted: PrivateKey, former: bytes) -> Key:
    """Return a new key or, if the rotation policy says so and it can be read, the ``former`` one."""
    size = wanted.size or _DEFAULT_SIZES.get(wanted.algorithm, 0)
    if wanted.rotation_policy == "Never" and (key := _readable_key(former)):
        if _type_of(key) not in {(wanted.algorithm, size), (wanted.algorithm, None)}:
            raise ValueError("the Secret's key does not match spec.privateKey, whose rotationPolicy is Never")
        return key
    if wanted.algorithm == "RSA":
        return rsa.generate_private_key(65537, size)
    if wanted.algorithm == "ECDSA":
        return ec.generate_private_key(_CURVES[size])
    return ed25519.Ed25519PrivateKey.generate()


def _readable_key(pem: bytes) -> Key | None:
    try:
        return load_key(pem)
    except ValueError:  # the Secret is new, or a chart has made it with a placeholder
        return None


def issue(spec: CertificateSpec, key: Key, authority: Authority | None, begin: float, end: float) -> dict[str, bytes]:
    """Return the data of a Certificate's Secret, valid between two Unix times. Without an authority, ``key`` signs.

    Raises:
        ValueError: a name or usage cannot be put in a certificate.

    """
    subject = _subject(spec)
    builder = x509.CertificateBuilder(
        issuer_name=authority.chain[0].subject if authority else subject,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=datetime.fromtimestamp(int(begin), UTC),
        not_valid_after=datetime.fromtimestamp(int(end), UTC),
    )
    builder = _with_usages(builder, spec)
    builder = builder.add_extension(x509.BasicConstraints(spec.is_ca, path_length=None), critical=True)
    if names := _alternative_names(spec):
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=not subject)
    if spec.is_ca:
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    if authority and (identifier := _authority_key_identifier(authority.chain[0])):
        builder = builder.add_extension(identifier, critical=False)

    signer = authority.key if authority else key
    leaf = builder.sign(signer, _hash_for(signer))
    chain = authority.chain if authority else [leaf]
    intermediates = [certificate for certificate in chain if certificate.issuer != certificate.subject]
    return {
        "tls.crt": pem_bundle([leaf, *intermediates]),
        "tls.key": _key_pem(key, spec.private_key),
        "ca.crt": pem_bundle(chain[-1:]),
    }


def pem_bundle(certificates: list[x509.Certificate]) -> bytes:
    return b"".join(certificate.public_bytes(_PEM) for certificate in certificates)


def _type_of(key: Key) -> tuple[str, int | None]:
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return "Ed25519", None
    return ("RSA" if isinstance(key, rsa.RSAPrivateKey) else "ECDSA"), key.key_size


def _hash_for(signer: Key) -> hashes.SHA256 | hashes.SHA384 | hashes.SHA512 | None:
    algorithm, size = _type_of(signer)
    if size is None:
        return None
    medium, large = (3072, 4096) if algorithm == "RSA" else (384, 521)
    if size >= large:
        return hashes.SHA512()
    return hashes.SHA384() if size >= medium else hashes.SHA256()


def _key_pem(key: Key, wanted: PrivateKey) -> bytes:
    encoding = serialization.PrivateFormat.TraditionalOpenSSL
    if wanted.encoding == "PKCS8" or wanted.algorithm == "Ed25519":  # which has no other encoding
        encoding = serialization.PrivateFormat.PKCS8
    return key.private_bytes(_PEM, encoding, serialization.NoEncryption())


def _subject(spec: CertificateSpec) -> x509.Name:
    """Return the subject in the order of Go's ``pkix.Name``, where the values of one attribute form a set."""
    values_by_attribute = {
        NameOID.COUNTRY_NAME: spec.subject.countries,
        NameOID.STATE_OR_PROVINCE_NAME: spec.subject.provinces,
        NameOID.LOCALITY_NAME: spec.subject.localities,
        NameOID.STREET_ADDRESS: spec.subject.street_addresses,
        NameOID.POSTAL_CODE: spec.subject.postal_codes,
        NameOID.ORGANIZATION_NAME: spec.subject.organizations,
        NameOID.ORGANIZATIONAL_UNIT_NAME: spec.subject.organizational_units,
        NameOID.COMMON_NAME: (spec.common_name,),
        NameOID.SERIAL_NUMBER: (spec.subject.serial_number,),
    }
    parts = []
    for oid, values in values_by_attribute.items():
        if attributes := {x509.NameAttribute(oid, value) for value in values if value}:
            parts.append(x509.RelativeDistinguishedName(attributes))
    return x509.Name(parts)


def _alternative_names(spec: CertificateSpec) -> list[x509.GeneralName]:
    return [
        *map(x509.DNSName, spec.dns_names),
        *map(x509.RFC822Name, spec.email_addresses),
        *(x509.IPAddress(ip_address(address)) for address in spec.ip_addresses),
        *map(x509.UniformResourceIdentifier, spec.uris),
    ]


def _with_usages(builder: x509.CertificateBuilder, spec: CertificateSpec) -> x509.CertificateBuilder:
    bits = dict.fromkeys(_KEY_USAGES.values(), False) | {"key_cert_sign": spec.is_ca}
    extended = []
    for usage in spec.usages or _DEFAULT_USAGES:
        if usage in _KEY_USAGES:
            bits[_KEY_USAGES[usage]] = True
        elif usage in _EXTENDED_USAGES:
            extended.append(_EXTENDED_USAGES[usage])
        else:
            raise ValueError(f"spec.usages: {usage!r} is not one of {', '.join([*_KEY_USAGES, *_EXTENDED_USAGES])}")
    if any(bits.values()):
        builder = builder.add_extension(x509.KeyUsage(**bits), critical=True)
    if extended:
        builder = builder.add_extension(x509.ExtendedKeyUsage(extended), critical=False)
    return builder


def _authority_key_identifier(issuer: x509.Certificate) -> x509.AuthorityKeyIdentifier | None:
    for extension in issuer.extensions:
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
    return None

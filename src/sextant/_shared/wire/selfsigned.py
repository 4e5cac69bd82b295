"""Self-signed server certificates, like etcd's ``--auto-tls``. Clients must be given the certificate to trust it."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.platform.files import make_private_dir

# etcd's default: a year
VALID = timedelta(days=365)


def make_certificate(
    certificate: Path, key: Path, hosts: Iterable[str], now: float, *, owner: str = "etcd", valid: timedelta = VALID
) -> None:
    """Write a self-signed server certificate for ``hosts`` and its key, as PEM, unless both files exist.

    ``certificate`` and ``key`` are the paths. The certificate is valid from the Unix time ``now`` for the duration
    ``valid``, and has ``owner`` as its organization.
    """
    if presence.is_file(certificate) and presence.is_file(key):
        return
    make_private_dir(certificate.parent, parents=True, exist_ok=True)
    public, private = self_signed(hosts, now, owner=owner, valid=valid)
    write_atomic(key, private, mode=0o600)
    write_atomic(certificate, public, mode=0o644)


def self_signed(hosts: Iterable[str], now: float, *, owner: str, valid: timedelta) -> tuple[bytes, bytes]:
    """Return a self-signed server certificate and its key, as PEM. The arguments are those of ``make_certificate``."""
    private = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, owner)])
    begin = datetime.fromtimestamp(now, UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(private.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(begin + valid)
        .add_extension(x509.SubjectAlternativeName([_general_name(host) for host in hosts]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(private, hashes.SHA256())
    )
    text = private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return made.public_bytes(serialization.Encoding.PEM), text


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)

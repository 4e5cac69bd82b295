"""A certificate authority that issues server and client certificates for tests."""

import datetime as dt
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from sextant._shared.wire.tls import ClientTLS, ServerTLS

_DAY = dt.timedelta(days=1)


@dataclass(frozen=True)
class Pair:
    cert: bytes
    key: bytes


class Authority:
    """Signs certificates into a directory of its own."""

    def __init__(self, directory: Path, name: str = "test authority", *, parent=None, is_critical=True) -> None:
        self.directory = directory
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        issuer = parent or self
        builder = issuer._builder(self._name, self._key.public_key()).add_extension(
            x509.BasicConstraints(ca=True, path_length=None), critical=is_critical
        )
        self.cert = builder.sign(issuer._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
        self.ca_file = str(directory / "ca.pem")
        Path(self.ca_file).write_bytes(self.cert)
        self.write_server("server")

    def _builder(self, subject: x509.Name, public_key) -> x509.CertificateBuilder:
        now = dt.datetime.now(dt.UTC)
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(public_key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - _DAY)
            .not_valid_after(now + _DAY)
        )

    def issue(
        self, common_name: str, organizations: tuple[str, ...] = (), names: tuple[x509.GeneralName, ...] = ()
    ) -> Pair:
        key = ec.generate_private_key(ec.SECP256R1())
        attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, name) for name in organizations]
        subject = x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        builder = self._builder(subject, key.public_key())
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256())
        return Pair(
            certificate.public_bytes(serialization.Encoding.PEM),
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            ),
        )

    def write_server(self, name: str, common_name: str = "server") -> None:
        names = (x509.DNSName("localhost"), x509.IPAddress(ip_address("127.0.0.1")))
        pair = self.issue(common_name, names=names)
        (self.directory / f"{name}.pem").write_bytes(pair.cert)
        (self.directory / f"{name}.key").write_bytes(pair.key)

    def server_tls(self, name: str = "server") -> ServerTLS:
        return ServerTLS(str(self.directory / f"{name}.pem"), str(self.directory / f"{name}.key"), self.ca_file)

    def client_tls(self, pair: Pair | None = None) -> ClientTLS:
        if pair is None:
            return ClientTLS(ca_file=self.ca_file)
        return ClientTLS(ca_data=self.cert, cert_data=pair.cert, key_data=pair.key)

"""Joins the control planes' Alertmanagers into one Alertmanager cluster, so that a notification is sent once.

They gossip over mutual TLS with one self-signed certificate. Each machine derives it from the key of etcd's CA, which
only control planes have, so nothing is distributed or renewed. The certificate gives no access to anything else.
"""

from datetime import UTC, datetime
from typing import Final

import orjson
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from sextant._cluster.ha.member import require_member
from sextant._cluster.layout import Layout
from sextant._cluster.ports import ALERTMANAGER_GOSSIP_PORT
from sextant._cluster.roles import credentials_directory
from sextant._shared.foundation.files.atomic import make_dir, write_if_changed

_NAME: Final = "alertmanager.sextant.internal"
PEER_TIMEOUT_SECONDS: Final = 25
"""How long an Alertmanager leaves a notification to each peer before it.

The control planes evaluate rules at the same moments, every 15 s. With Alertmanager's default, also 15 s, two whose
alerts fire one evaluation apart would send at the same moment, before either has heard from the other.
"""


def gossip_flags(layout: Layout) -> list[str]:
    """Return Alertmanager's ``--cluster.*`` flags, after writing the files that they name.

    A control plane that joins later is not among the peers, but connects to them itself.
    """
    member, directory = require_member(layout), credentials_directory(layout, "alertmanager")
    certificate, key = derive_identity((layout.etcd_pki / "ca.key").read_bytes())
    pair = {"cert_file": "gossip.crt", "key_file": "gossip.key"}
    tls = {
        "tls_server_config": pair | {"client_ca_file": "gossip.crt", "client_auth_type": "RequireAndVerifyClientCert"},
        "tls_client_config": pair | {"ca_file": "gossip.crt", "server_name": _NAME},
    }
    make_dir(directory)
    for name, content in (("gossip.crt", certificate), ("gossip.key", key), ("gossip.yaml", orjson.dumps(tls))):
        write_if_changed(directory / name, content)
    own = f"{member.address}:{ALERTMANAGER_GOSSIP_PORT}"
    return [
        *(f"--cluster.listen-address={own}", f"--cluster.advertise-address={own}"),
        *(f"--cluster.peer={address}:{ALERTMANAGER_GOSSIP_PORT}" for address in member.peers.values()),
        f"--cluster.peer-timeout={PEER_TIMEOUT_SECONDS}s",
        f"--cluster.tls-config={directory / 'gossip.yaml'}",
    ]


def derive_identity(secret: bytes) -> tuple[bytes, bytes]:
    """Return a certificate and its key, in PEM. Ed25519 signs deterministically, so equal secrets give equal bytes."""
    key = Ed25519PrivateKey.from_private_bytes(HKDF(hashes.SHA256(), 32, None, _NAME.encode()).derive(secret))
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, _NAME)])
    always = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *always)
    certificate = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(_NAME)]), False).sign(key, None)
    pem = serialization.Encoding.PEM
    plain = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return certificate.public_bytes(pem), plain

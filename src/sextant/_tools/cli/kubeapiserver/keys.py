"""Loads the key and certificate files given in kube-apiserver's flags."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.wire.jws import PrivateKey, PublicKey
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.kubernetes.apiserver.pki.certificates import Subject, issue, new_authority
from sextant._systems.kubernetes.apiserver.pki.cluster import SERVER_NAMES
from sextant._systems.kubernetes.apiserver.pki.credentials import Credentials, FrontProxy
from sextant._tools.cli.cipher_suites import tls12_ciphers
from sextant._tools.cli.kubeapiserver.flags import Flags

_BLOCK = re.compile(rb"-----BEGIN ([A-Z ]+)-----.*?-----END \1-----", re.DOTALL)


def contents(flags: Flags, name: str) -> bytes:
    return flags.parsed(name, lambda file: Path(file).read_bytes() if file else b"")


def serving_tls(flags: Flags, names: Sequence[str]) -> ServerTLS:
    if flags.together("tls-cert-file", "tls-private-key-file"):
        pair = _readable(flags, "tls-cert-file"), _readable(flags, "tls-private-key-file")
    else:
        pair = flags.parsed("cert-dir", lambda directory: _own_pair(Path(directory), names))
    lowest = flags.choice("tls-min-version", "VersionTLS12", "VersionTLS13")
    suites = flags.listed("tls-cipher-suites")
    ciphers = flags.parsed("tls-cipher-suites", lambda _: tls12_ciphers(suites))
    only_tls13 = lowest == "VersionTLS13" or bool(suites and not ciphers)
    return ServerTLS(*pair, flags.text("client-ca-file") or None, only_tls13=only_tls13, ciphers=ciphers)


def credentials(flags: Flags) -> Credentials:
    authority = _readable(flags, "kubelet-certificate-authority") or None
    kubelet = _client(flags, "kubelet-client-certificate", "kubelet-client-key")
    lists = ("allowed-names", "username-headers", "uid-headers", "group-headers", "extra-headers-prefix")
    files = flags.given["service-account-key-file"]
    return Credentials(
        flags.parsed("service-account-signing-key-file", _private_key),
        flags.parsed("service-account-key-file", lambda _: tuple(key for file in files for key in _public_keys(file))),
        contents(flags, "client-ca-file"),
        replace(kubelet, ca_file=authority, insecure=authority is None),
        FrontProxy(
            _client(flags, "proxy-client-cert-file", "proxy-client-key-file"),
            contents(flags, "requestheader-client-ca-file"),
            *(flags.listed(f"requestheader-{name}") for name in lists),
        ),
    )


def _readable(flags: Flags, name: str) -> str:
    contents(flags, name)
    return flags.text(name)


def _client(flags: Flags, certificate: str, key: str) -> ClientTLS:
    if not flags.together(certificate, key):
        return ClientTLS()
    return ClientTLS(cert_file=_readable(flags, certificate), key_file=_readable(flags, key))


def _own_pair(directory: Path, names: Sequence[str]) -> tuple[str, str]:
    certificate, key = directory / "apiserver.crt", directory / "apiserver.key"
    if not presence.exists(certificate) and not presence.exists(key):
        now = SystemClock().now()
        authority = new_authority("kube-apiserver-ca", now)
        pair = issue(authority, Subject("kube-apiserver", (), (*SERVER_NAMES, *names), True, False), now)
        make_dir(directory)
        write_atomic(key, pair.key_pem)
        write_atomic(certificate, pair.certificate_pem + authority.certificate_pem, 0o644)
    return str(certificate), str(key)


def _private_key(file: str) -> PrivateKey:
    key = serialization.load_pem_private_key(Path(file).read_bytes(), None)
    if not isinstance(key, PrivateKey):
        raise TypeError("want an RSA or ECDSA private key")
    return key


def _public_keys(file: str) -> list[PublicKey]:
    keys = [key for key in _keys_in(Path(file).read_bytes()) if isinstance(key, PublicKey)]
    if not keys:
        raise ValueError(f"{file} does not contain any valid RSA or ECDSA public keys")
    return keys


def _keys_in(pem: bytes) -> Iterator[object]:
    for block in _BLOCK.finditer(pem):
        if block[1] == b"CERTIFICATE":
            yield x509.load_pem_x509_certificate(block[0]).public_key()
        elif block[1].endswith(b"PRIVATE KEY"):
            yield serialization.load_pem_private_key(block[0], None).public_key()
        elif block[1].endswith(b"PUBLIC KEY"):
            yield serialization.load_pem_public_key(block[0])

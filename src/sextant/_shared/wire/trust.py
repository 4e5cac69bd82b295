"""The certificate authorities that clients trust, and the one function that makes a client's TLS context.

The rules are those of Go's ``crypto/x509``, so that a server that kubectl or containerd accepts is accepted here too,
whichever Python and OpenSSL run. Unlike Go, OpenSSL also takes a certificate that names its host only as Common Name.
"""

import atexit
import os
import re
import ssl
import sys
from base64 import b64decode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files import presence

if TYPE_CHECKING:
    import tempfile
else:
    tempfile = DeferredModule("tempfile")

FILE_VARIABLE, DIRECTORIES_VARIABLE = "SSL_CERT_FILE", "SSL_CERT_DIR"
BUNDLE_VARIABLES = (
    *(FILE_VARIABLE, "GIT_SSL_CAINFO", "CURL_CA_BUNDLE"),
    *("PIP_CERT", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"),
)
"""The variables by which common tools are told a CA bundle."""
SYSTEM_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora
    "/etc/ssl/ca-bundle.pem",  # openSUSE
    "/etc/pki/tls/cacert.pem",  # OpenELEC
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # RHEL
    "/etc/ssl/cert.pem",  # Alpine
)
_DIRECTORIES = "/etc/ssl/certs:/etc/pki/tls/certs"
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")


def client_context(*, ca_file: str | None = None, ca_data: bytes | None = None, verify: bool = True) -> ssl.SSLContext:
    """Return a client's TLS context. It trusts the CAs in ``ca_file`` and ``ca_data``, or else the system's roots.

    Whatever is listed is a trust anchor, also an intermediate CA or a server's own certificate. The strict RFC 5280
    checks that Python enables by default stay off: the CAs of many TLS-inspecting proxies fail them.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if not verify:  # loading the roots costs more than a handshake
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    elif ca_file or ca_data:
        context.load_verify_locations(ca_file or None, cadata=ca_data.decode("ascii", "ignore") if ca_data else None)
    else:
        trust_system_roots(context)
    return context


def trust_system_roots(context: ssl.SSLContext) -> None:
    """Add the system's roots to the CAs that ``context`` trusts."""
    for certificate in system_roots(os.environ):
        with suppress(ssl.SSLError):  # as in Go, one malformed certificate does not spoil the others
            context.load_verify_locations(cadata=certificate)


def system_roots(environment: Mapping[str, str]) -> list[bytes]:
    """Return the system's roots, DER-encoded and without duplicates: those of one bundle and of some directories.

    ``SSL_CERT_FILE`` replaces the distribution's bundle. ``SSL_CERT_DIR``, a list separated by colons, replaces its
    directories. Every file in a directory counts, so it needs no ``c_rehash``. Without either variable, Windows has its
    certificate store.
    """
    if sys.platform == "win32":  # where any user could create \etc\ssl
        if names_roots(environment):
            folders = environment.get(DIRECTORIES_VARIABLE, "").split(os.pathsep)
            return certificates_in(environment.get(FILE_VARIABLE, ""), *folders)
        return [
            certificate
            for certificate, encoding, uses in ssl.enum_certificates("ROOT")
            if encoding == "x509_asn" and (uses is True or ssl.Purpose.SERVER_AUTH.oid in (uses or ()))
        ]
    directories = environment.get(DIRECTORIES_VARIABLE) or _DIRECTORIES
    return certificates_in(system_bundle(environment), *directories.split(":"))


def system_bundle(environment: Mapping[str, str]) -> str:
    """Return the path that ``SSL_CERT_FILE`` names, else that of the distribution's bundle, else ""."""
    bundles = (*SYSTEM_BUNDLES, ssl.get_default_verify_paths().openssl_cafile)  # conda's Python brings its own
    return environment.get(FILE_VARIABLE) or next(filter(os.path.isfile, bundles), "")


def names_roots(environment: Mapping[str, str]) -> bool:
    """Whether ``environment`` says where the system's roots are."""
    return bool(environment.get(FILE_VARIABLE) or environment.get(DIRECTORIES_VARIABLE))


def bundle_file(environment: Mapping[str, str]) -> Path | None:
    """Return a PEM file with the system's roots, which lasts as long as this process; None if there are none."""
    return _temporary_file(bundle) if (bundle := pem_bundle(tuple(system_roots(environment)))) else None


@cache
def _temporary_file(bundle: bytes) -> Path:
    with tempfile.NamedTemporaryFile(prefix="sextant-ca-", suffix=".pem", delete=False) as file:
        atexit.register(Path(file.name).unlink, missing_ok=True)
        Path(file.name).chmod(0o644)  # a build may run as any user
        file.write(bundle)
    return Path(file.name)


@lru_cache(maxsize=2)
def pem_bundle(certificates: tuple[bytes, ...]) -> bytes:
    """Return DER-encoded certificates as one PEM file, for another program or a container."""
    return "".join(map(ssl.DER_cert_to_PEM_cert, _well_formed(certificates))).encode()


def certificates_in(*paths: str) -> list[bytes]:
    """Return the PEM certificates in files and directories, DER-encoded. What cannot be read adds none."""
    certificates: dict[bytes, None] = {}
    for file in (file for path in paths if path for file in _files_of(Path(path))):
        with suppress(OSError):
            for body in _CERTIFICATE.findall(file.read_bytes()):
                with suppress(ValueError):
                    certificates[b64decode(body)] = None
    return [certificate for certificate in certificates if certificate]


def _files_of(path: Path) -> list[Path]:
    try:
        return sorted(filter(presence.is_file, path.iterdir())) if presence.is_dir(path) else [path]
    except OSError:
        return []


def _well_formed(certificates: tuple[bytes, ...]) -> Iterator[bytes]:
    """Yield the certificates that OpenSSL parses. curl refuses a whole bundle for one that it does not."""
    parser = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for certificate in certificates:
        with suppress(ssl.SSLError):
            parser.load_verify_locations(cadata=certificate)
            yield certificate

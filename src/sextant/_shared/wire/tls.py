"""TLS contexts for servers and clients, from files or PEM data, and client certificate identities.

A server requests a client certificate but also serves clients without one. A presented certificate must verify: OpenSSL
aborts the handshake for an expired or untrusted one, whereas Go's servers can respond 401.
"""

import logging
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.scratch import private_file
from sextant._shared.wire.identity import TLSIdentity
from sextant._shared.wire.trust import client_context

logger = logging.getLogger("sextant.wire.tls")

ALPN = ["http/1.1"]
_RELOAD_SECONDS = 10.0
H2_ALPN = ["h2", "http/1.1"]

Stamp = tuple[tuple[int, int, int], ...]


@dataclass(frozen=True, slots=True)
class ServerTLS:
    """Server TLS settings: the certificate and key, and the CA that verifies client certificates.

    Client certificates are optional unless ``requires_client_cert`` is set. ``only_tls13`` rejects TLS 1.2.
    """

    cert_file: str
    key_file: str
    client_ca_file: str | None = None
    requires_client_cert: bool = field(default=False, kw_only=True)
    only_tls13: bool = field(default=False, kw_only=True)
    only_tls12: bool = field(default=False, kw_only=True)
    ciphers: str = field(default="", kw_only=True)
    """The cipher suites of TLS 1.2, as an OpenSSL cipher list; by default Python's."""
    issues_tickets: bool = field(default=True, kw_only=True)
    """Whether TLS 1.3 clients get session tickets. They cost CPU time, and are useless to clients that stay."""
    latest: Callable[[], ServerTLS] | None = field(default=None, compare=False, repr=False, kw_only=True)
    """Returns the settings for a new connection, if they can change while the server runs."""

    def context(self, *, http2: bool = False) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = _lowest(only_tls13=self.only_tls13)
        if self.only_tls12:
            context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_RENEGOTIATION  # HTTP/2 forbids it, and it costs the server more than the client
        if self.ciphers:
            context.set_ciphers(self.ciphers)
        if not self.issues_tickets:
            context.num_tickets = 0
        context.set_alpn_protocols(H2_ALPN if http2 else ALPN)
        context.load_cert_chain(self.cert_file, self.key_file)
        if self.client_ca_file is not None:
            context.load_verify_locations(self.client_ca_file)
            context.verify_mode = ssl.CERT_REQUIRED if self.requires_client_cert else ssl.CERT_OPTIONAL
        return context

    def stamp(self) -> Stamp:
        """Return a fingerprint that changes when one of the files is replaced."""
        files = [self.cert_file, self.key_file, *([self.client_ca_file] if self.client_ca_file else [])]
        return _stamp([Path(file) for file in files])


class ReloadingContext:
    """A server TLS context that is reloaded when its files change.

    Existing connections keep their context. If the new files cannot be loaded, the last good context stays in use.
    """

    def __init__(self, tls: ServerTLS, on_error: Callable[[Exception], None], *, http2: bool = False) -> None:
        self._tls = tls
        self._latest = tls.latest
        self._on_error = on_error
        self._http2 = http2
        self._stamp = tls.stamp()
        self.current = tls.context(http2=http2)

    def refresh(self) -> None:
        try:
            tls = self._latest() if self._latest else self._tls
            stamp = tls.stamp()
            if stamp == self._stamp and tls == self._tls:
                return
            self._tls = tls
            self._stamp = stamp
            self.current = self._tls.context(http2=self._http2)
        except (OSError, ValueError) as error:
            self._on_error(error)


@dataclass(frozen=True, slots=True)
class TLSSource:
    """The file that a client's PEM data came from, such as a kubeconfig, and how to read it again."""

    file: Path
    read: Callable[[], ClientTLS]


@dataclass(frozen=True, slots=True)
class ClientTLS:
    """Client TLS settings: server verification and the client certificate, each as PEM data or files.

    ``server_uri`` verifies the server by a URI in its certificate (a SPIFFE ID) instead of its host name. ``adjust`` is
    called with each new context.
    """

    ca_file: str | None = None
    ca_data: bytes | None = None
    cert_file: str | None = None
    key_file: str | None = None
    cert_data: bytes | None = None
    key_data: bytes | None = None
    insecure: bool = False
    server_name: str | None = None
    server_uri: str | None = None
    only_tls13: bool = False
    adjust: Callable[[ssl.SSLContext], None] | None = None
    source: TLSSource | None = field(default=None, compare=False, kw_only=True)

    def context(self, alpn: Sequence[str] = ALPN) -> ssl.SSLContext:
        for file in filter(None, (self.ca_file, self.cert_file, self.key_file)):
            Path(file).stat()  # the ssl module does not say which one is missing
        context = client_context(ca_file=self.ca_file, ca_data=self.ca_data, verify=not self.insecure)
        context.minimum_version = _lowest(only_tls13=self.only_tls13)
        context.set_alpn_protocols(list(alpn))
        if self.server_uri is not None:
            context.check_hostname = False
        if self.cert_data is not None:
            _load_pair(context, self.cert_data, self.key_data)
        elif self.cert_file is not None:
            context.load_cert_chain(self.cert_file, self.key_file)
        if self.adjust is not None:
            self.adjust(context)
        return context


class ReloadingClientContext:
    """A client TLS context that is rebuilt for new connections when its certificate files or their source change."""

    def __init__(self, tls: ClientTLS, alpn: Sequence[str] = ALPN) -> None:
        self._tls, self._alpn, self._source = tls, alpn, tls.source
        self._files = [Path(file) for file in (tls.ca_file, tls.cert_file, tls.key_file) if file]
        self._stamp = _stamp(self._files)
        self._source_stamp: Stamp = ()
        self._context = tls.context(alpn)
        self._check_at = 0.0

    def has_replaced(self, context: ssl.SSLContext | None, now: float) -> bool:
        """Whether a connection made with ``context`` should get no more requests, at the monotonic time ``now``.

        A server such as kube-apiserver verifies the certificate for each request, and so refuses it once it expires.
        """
        if now >= self._check_at:
            self._check_at = now + _RELOAD_SECONDS
            self.current()
        return context is not self._context

    def current(self) -> ssl.SSLContext:
        """Return the TLS context for a new connection, reloading it if its files have changed.

        If they cannot be loaded, such as during a renewal, the last good context stays in use.
        """
        try:
            stamp, source_stamp = _stamp(self._files), _stamp([self._source.file] if self._source else [])
            tls = self._source.read() if self._source and source_stamp != self._source_stamp else self._tls
            if (stamp, tls) != (self._stamp, self._tls):
                self._context = tls.context(self._alpn)
            self._tls, self._stamp, self._source_stamp = tls, stamp, source_stamp
        except (OSError, ValueError, SextantError) as error:
            logger.debug("client certificates were not loaded again: %s", error)
        return self._context


def _stamp(files: Sequence[Path]) -> Stamp:
    return tuple((status.st_mtime_ns, status.st_size, status.st_ino) for status in (file.stat() for file in files))


def _lowest(*, only_tls13: bool) -> ssl.TLSVersion:
    return ssl.TLSVersion.TLSv1_3 if only_tls13 else ssl.TLSVersion.TLSv1_2


def _load_pair(context: ssl.SSLContext, cert: bytes, key: bytes | None) -> None:
    """Load a certificate and key from memory. They go through a private file, since ``ssl`` reads only files."""
    with private_file("sextant-tls-") as path:
        path.write_bytes(cert + b"\n" + (key or b""))
        context.load_cert_chain(path)


@lru_cache(maxsize=1024)
def identity_of(der: bytes) -> TLSIdentity:
    """Extract the subject's names from a DER certificate that OpenSSL has verified."""
    from cryptography import x509  # noqa: PLC0415 - it takes megabytes, and most processes see no client certificate

    certificate = x509.load_der_x509_certificate(der)
    names = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    organizations = certificate.subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)
    dns_names: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()
    try:
        alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        pass
    else:
        dns_names = tuple(alternatives.get_values_for_type(x509.DNSName))
        uris = tuple(alternatives.get_values_for_type(x509.UniformResourceIdentifier))
    return TLSIdentity(
        common_name=str(names[0].value) if names else "",
        organizations=tuple(str(organization.value) for organization in organizations),
        dns_names=dns_names,
        uris=uris,
        der=der,
    )

"""Dialing of servers, directly or through a proxy, with TLS files that are reloaded on change."""

import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.request import getproxies_environment

from sextant._shared.promlib.config.http_client import TLS, Proxy
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.wire.http.client_connection import ClientConnection
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import Route, bypasses_proxy
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

__all__ = ["Route", "TlsSource", "connect", "route"]

_VERSIONS: Final = {
    "TLS10": ssl.TLSVersion.TLSv1,
    "TLS11": ssl.TLSVersion.TLSv1_1,
    "TLS12": ssl.TLSVersion.TLSv1_2,
    "TLS13": ssl.TLSVersion.TLSv1_3,
}


class TlsSource:
    """Builds the SSL context for a ``tls_config``, and rebuilds it when a file changes."""

    def __init__(self, settings: TLS) -> None:
        self._settings = settings
        self._files = [Path(name) for name in (settings.ca_file, settings.cert_file, settings.key_file) if name]
        self._stamp: list[tuple[int, int]] | None = None
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Return the SSL context for the next connection.

        Raises:
            OSError: a file cannot be read.
            ValueError: a file has invalid content.

        """
        stamp = [(stat.st_mtime_ns, stat.st_size) for stat in (file.stat() for file in self._files)]
        if self._context is None or stamp != self._stamp:
            self._context, self._stamp = self._make(), stamp
        return self._context

    def _make(self) -> ssl.SSLContext:
        settings = self._settings
        certificate, key = (
            Path(file).read_bytes() if file else data.encode()
            for file, data in ((settings.cert_file, settings.cert), (settings.key_file, settings.key.reveal()))
        )
        context = ClientTLS(
            ca_file=settings.ca_file or None,
            ca_data=settings.ca.encode() or None,
            cert_data=certificate or None,
            key_data=key or None,
            insecure=settings.insecure_skip_verify,
        ).context()
        if settings.min_version:
            context.minimum_version = _VERSIONS[settings.min_version]
        if settings.max_version:
            context.maximum_version = _VERSIONS[settings.max_version]
        return context


def route(origin: Origin, settings: Proxy, environment: Mapping[str, str] | None = None) -> Route:
    """Choose between a direct connection and a proxy for the server ``origin``.

    ``environment`` maps URL schemes to proxies for ``proxy_from_environment``; None reads the process's variables.

    Raises:
        RequestError: the proxy's scheme is not supported.

    """
    if origin.path:
        return Route(origin)
    if settings.proxy_from_environment:
        known = environment if environment is not None else getproxies_environment()
        url = known.get("https" if origin.is_tls else "http", "")
        url = "" if bypasses_proxy(origin, known.get("no", "")) else url
    else:
        url = "" if bypasses_proxy(origin, settings.no_proxy) else settings.proxy_url.reveal()
    if not url:
        return Route(origin)
    fields = [(name, value.reveal()) for name, values in settings.proxy_connect_header.items() for value in values]
    try:
        return Route.through(url, origin, fields)
    except ValueError as error:
        raise RequestError(str(error)) from error


async def connect(way: Route, tls: TlsSource, server_name: str, limits: ClientLimits) -> ClientConnection:
    """Open an HTTP connection along the route ``way``: directly to the server, or through its proxy.

    Raises:
        RequestError: dialing failed.

    """
    try:
        return await way.connect(tls.context, server_name, limits)
    except (OSError, ValueError) as error:
        raise RequestError(f"dial {way.proxy or way.origin}: {error}") from error

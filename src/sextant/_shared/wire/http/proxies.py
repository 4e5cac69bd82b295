"""Proxy support: direct connections, forward proxies, and CONNECT or SOCKS5 tunnels."""

import asyncio
import os
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Self
from urllib.parse import SplitResult, unquote, urlsplit

from sextant._shared.wire.http import heads
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client_connection import ClientConnection
from sextant._shared.wire.http.pool import Origin, check_server_uri, dial, dial_permitted
from sextant._shared.wire.http.tunnel import Tunnel
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

if TYPE_CHECKING:
    from sextant._shared.wire.egress import EgressPolicy

PROXY_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY")


def is_loopback(host: str) -> bool:
    """Whether a host, with or without its port, is this machine itself."""
    name = host.rpartition(":")[0] if host.count(":") == 1 or "]:" in host else host
    try:
        return name.lower() == "localhost" or ip_address(name.strip("[]")).is_loopback
    except ValueError:
        return False


def proxy_for(origin: Origin, environment: Mapping[str, str]) -> str:
    """Return the proxy URL for an origin, or "" for a direct connection.

    As in Go, it comes from ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY``, in upper or lower case.
    """
    kind = "https_proxy" if origin.is_tls else "http_proxy"
    url = environment.get(kind.upper()) or environment.get(kind) or ""
    excepted = environment.get("NO_PROXY") or environment.get("no_proxy") or ""
    if not url or is_loopback(origin.host) or bypasses_proxy(origin, excepted):
        return ""
    return url if "://" in url else f"http://{url}"


def environment_proxy(url: str) -> str:
    """Return the proxy that this process's environment names for a server's URL, or ""."""
    return proxy_for(Origin.parse(url), os.environ)


def split_proxy_url(url: str) -> SplitResult:
    """Split a proxy's URL, whose scheme defaults to ``http``.

    Raises:
        ValueError: it is malformed. The message has no part of it, as that could be of the password.

    """
    with suppress(ValueError):
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.hostname and parts.port != 0 and "@" not in parts.path + parts.query + parts.fragment:
            return parts
    raise ValueError("the proxy's URL is not SCHEME://[USER:PASSWORD@]HOST[:PORT] with a percent-encoded password")


def bypasses_proxy(origin: Origin, no_proxy: str) -> bool:
    """Whether an entry of a comma-separated ``NO_PROXY`` list matches the origin."""
    return any(_covers(entry.strip(), origin) for entry in no_proxy.split(","))


def _covers(exception: str, origin: Origin) -> bool:
    """Whether a NO_PROXY entry matches the origin.

    The forms are ``example.com`` (with subdomains), ``.example.com`` (subdomains only), ``10.0.0.0/8``, ``1.2.3.4:80``,
    ``[fd00::1]:80`` and ``*``.
    """
    host = origin.host.lower()
    name, colon, port = exception.lower().rpartition(":")
    if colon and port.isdecimal() and (":" not in name or name.endswith("]")):
        return int(port) == origin.port and _covers(name.strip("[]"), origin)
    try:
        return ip_address(host) in ip_network(exception, strict=False)
    except ValueError:
        plain = exception.lower().removeprefix("*")
        return bool(exception) and (
            exception == "*" or host == plain or host.endswith(plain if plain.startswith(".") else f".{plain}")
        )


@dataclass(frozen=True, slots=True)
class Route:
    """How a client reaches an origin server: through ``proxy``, or directly if that is None."""

    origin: Origin
    proxy: Origin | None = None
    proxy_fields: tuple[tuple[str, str], ...] = ()
    """The headers sent to the proxy itself, including its credentials."""
    socks_login: tuple[str, str] | None = field(default=None, repr=False)
    """The user name and password for a SOCKS5 proxy, possibly empty. None if the proxy is not SOCKS5."""
    egress: EgressPolicy | None = field(default=None, repr=False, compare=False)
    """The egress policy for an origin that a tenant specified. It does not apply to the administrator's proxy."""

    @property
    def is_absolute(self) -> bool:
        """Whether requests use the absolute form of the target, as a forward proxy requires."""
        return self.proxy is not None and self.socks_login is None and not self.origin.is_tls

    @classmethod
    def through(cls, url: str, origin: Origin, fields: Sequence[tuple[str, str]] = ()) -> Self:
        """Return the route to ``origin`` through the proxy at ``url``, which may include credentials.

        ``fields`` are extra headers for an HTTP proxy. Raises ValueError if the URL is not that of an HTTP or SOCKS5
        proxy.
        """
        parts = split_proxy_url(url)
        if parts.scheme in {"socks5", "socks5h"} and parts.hostname:
            login = (unquote(parts.username or ""), unquote(parts.password or ""))
            if any(len(text.encode()) > 255 for text in (*login, origin.host)):
                raise ValueError("SOCKS5 takes at most 255 bytes each of user, password and host")
            return cls(origin, Origin(parts.hostname, parts.port or 1080, "", "", is_tls=False), (), login)
        if parts.scheme not in {"http", "https"}:
            raise ValueError(
                f"proxy scheme {parts.scheme!r} is not spoken (valid values: http, https, socks5, socks5h)"
            )
        if parts.username is not None:
            credentials = basic_header(unquote(parts.username), unquote(parts.password or ""))
            fields = [*fields, ("proxy-authorization", credentials)]
        return cls(origin, Origin.parse(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"), tuple(fields))

    def request_head(self, method: str, url: str, headers: Sequence[tuple[str, str]], length: int) -> bytes:
        """Encode the HTTP/1.1 request line and headers for ``url``, with ``length`` as the Content-Length.

        Raises ValueError if a header has invalid characters.
        """
        parts = urlsplit(url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if self.is_absolute:
            target = f"{self.origin}{target}"
            headers = [*headers, *self.proxy_fields]
        fields = [("host", self.origin.authority), *headers]
        if length or method not in {"GET", "HEAD"}:
            fields.append(("content-length", str(length)))
        return heads.request_head(method, target, fields)

    async def connect(
        self, tls: Callable[[], ssl.SSLContext], server_name: str, limits: ClientLimits
    ) -> ClientConnection:
        """Open an HTTP/1.1 connection to the origin over this route.

        ``tls`` returns the SSL context, and is called only if the origin uses TLS. ``server_name``, unless empty,
        replaces the host as the name that the certificate must have.
        """
        context = tls() if self.origin.is_tls else None
        names = ClientTLS(server_name=server_name or None)
        return await self.dial(context, names, lambda: ClientConnection(limits, lambda _: None))

    async def dial[P: asyncio.Protocol](
        self, context: ssl.SSLContext | None, tls: ClientTLS | None, make: Callable[[], P]
    ) -> P:
        """Connect to the origin, through this route's proxy if it has one, and enforce the egress policy, if any.

        ``make`` creates the connection object. TLS with the origin is used if the SSL ``context`` is given, and ``tls``
        may specify the server's expected identity.
        """
        if self.proxy is None:
            if self.egress is not None:
                return await dial_permitted(self.egress, self.origin, context, tls, make)
            return await dial(self.origin, context, tls, make)
        if self.egress is not None:
            await self.egress.check_proxied(self.origin.host, self.origin.port)
        if self.is_absolute:
            return await _dial_proxy(self.proxy, make)
        tunnel = await _dial_proxy(self.proxy, Tunnel)
        try:
            if self.socks_login is None:
                await tunnel.open_by_connect(self.origin, self.proxy_fields)
            else:
                await tunnel.open_by_socks(self.origin, *self.socks_login)
            connection = make()
            name = (tls.server_name if tls else None) or self.origin.host
            transport = await tunnel.hand_over(connection, context, name)
            if context is not None:
                check_server_uri(transport, tls)
        except BaseException:
            tunnel.abort()
            raise
        return connection


async def _dial_proxy[P: asyncio.Protocol](proxy: Origin, make: Callable[[], P]) -> P:
    """Connect to ``proxy``. A failure names it, since callers' messages name only the server behind it."""
    context = ClientTLS().context() if proxy.is_tls else None
    try:
        return await dial(proxy, context, None, make)
    except OSError as error:  # reworded in place: callers decide by its class and errno
        subject = f"cannot connect to the proxy at {proxy.host}, port {proxy.port}"
        if error.strerror:
            error.strerror = f"{subject}: {error.strerror}"
        else:
            error.args = (f"{subject}: {error}",)
        raise

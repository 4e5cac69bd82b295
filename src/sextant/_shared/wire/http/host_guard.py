"""The Host and Origin guard: protection of loopback servers from DNS rebinding and cross-site requests.

A loopback port without authentication trusts some of the machine's users, but not the web pages that they visit.
``HttpServer`` applies the guard by default; the rules themselves are pure.
"""

import logging
import os
import re
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address
from typing import Final

from sextant._shared.wire.egress import is_localhost_name
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Handler, Reply, Request

ALLOWED_HOSTS_VARIABLE: Final = "SEXTANT_ALLOWED_HOSTS"
"""The environment variable with extra allowed Host names, for requests through a reverse proxy or a tunnel.

Names are comma-separated; ``*`` allows all.
"""

_SAFE_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
_AUTHORITY: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+))(?::[0-9]*)?")

logger = logging.getLogger("sextant.wire.http")


def _host_of(authority: str) -> str:
    found = _AUTHORITY.fullmatch(authority.lower())
    return (found[1] or found[2]) if found else ""


def _allowed_names(text: str) -> frozenset[str]:
    """Parse ``SEXTANT_ALLOWED_HOSTS`` into host names without schemes or ports. Warns about entries without a name."""
    names = set()
    for entry in text.replace(",", " ").split():
        name = entry if entry == "*" else _host_of(entry.rpartition("://")[2].removesuffix("/"))
        if name and not name.startswith("."):
            names.add(name)
        else:
            logger.warning(
                "%s: %r is neither a whole host name nor *, and allows nothing", ALLOWED_HOSTS_VARIABLE, entry
            )
    return frozenset(names)


def _is_loopback(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return is_localhost_name(host)
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


@lru_cache(maxsize=16)
def is_local_host(authority: str) -> bool:
    """Whether a Host header is safe from DNS rebinding: an IP address, ``localhost`` or a subdomain of it."""
    host = _host_of(authority)
    try:
        ip_address(host)
    except ValueError:
        return is_localhost_name(host)
    return True


def is_local_origin(origin: str) -> bool:
    """Whether an Origin field names a page that this machine serves on loopback."""
    scheme, _, authority = origin.partition("://")
    return scheme in ("http", "https") and _is_loopback(_host_of(authority))


@dataclass(frozen=True, slots=True)
class HostGuard:
    """Middleware that protects a loopback server from DNS rebinding and cross-site requests.

    It responds with 403 to a non-local Host or Origin, and to a write that a browser marks as cross-origin. It applies
    to a server whose TCP listeners are all on loopback. The Host is not checked over TLS, where the certificate binds
    the name. Unix sockets and gRPC calls, which browsers cannot reach, are not checked at all.
    """

    allows_origin: Callable[[str], object] | None = None
    """The server's CORS check. An origin is allowed if this returns a truthy value for it."""
    guards_writes_everywhere: bool = False
    """Whether cross-origin writes are refused also when the server listens beyond loopback."""

    def protect(self, handler: Handler, listen_hosts: Collection[str], *, trusts_local_users: bool = False) -> Handler:
        """Wrap ``handler`` in the Host and Origin checks for a server bound to the IP addresses ``listen_hosts``.

        With ``trusts_local_users``, the pages of this machine's browsers are checked beyond loopback too.
        """
        on_loopback = all(map(_is_loopback, listen_hosts))
        names = _allowed_names(os.environ.get(ALLOWED_HOSTS_VARIABLE, ""))
        if not listen_hosts or not (on_loopback or self.guards_writes_everywhere or trusts_local_users):
            return handler

        def guarded(request: Request) -> Awaitable[Reply]:
            if request.peer.address == "unix":
                return handler(request)
            reason = ""
            if on_loopback or (trusts_local_users and _is_from_local_page(request, listen_hosts)):
                reason = self.refusal(request, names)
            elif self.guards_writes_everywhere and request.method not in _SAFE_METHODS:
                reason = self.refusal(request, names, checks_host=False)
            return _forbidden(reason) if reason else handler(request)

        return guarded

    def refusal(self, request: Request, names: Collection[str] = (), *, checks_host: bool = True) -> str:
        """Return the reason for rejecting ``request`` because of its Host or Origin, or "" if it is allowed.

        ``names`` are extra host names that count as local. If ``checks_host`` is false, any Host header is accepted.
        """
        host, origin = request.headers.get("host"), request.headers.get("origin")
        is_any_host = not checks_host or request.peer.is_tls or "*" in names
        if host and not (is_any_host or is_local_host(host) or _host_of(host) in names):
            return f"host {host!r:.100} is not served here: use localhost, or list it in {ALLOWED_HOSTS_VARIABLE}"
        if origin and self.allows_origin is not None and self.allows_origin(origin):
            return ""
        authority = origin.partition("://")[2].lower()
        is_own = authority and (authority == host.lower() or _host_of(authority) in names)
        if origin and not (is_own or is_local_origin(origin)):
            return f"requests from other sites' pages are refused: origin {origin!r:.100}"
        if request.method not in _SAFE_METHODS and request.headers.get("sec-fetch-site") in ("cross-site", "same-site"):
            return "requests from other sites' pages are refused"
        return ""


def _is_from_local_page(request: Request, listen_hosts: Collection[str]) -> bool:
    """Whether a browser on this machine has sent a request: it has an Origin, and comes from the server's address."""
    return "origin" in request.headers and _host_of(request.peer.address) in listen_hosts


async def _forbidden(reason: str) -> Reply:
    return plain(403, reason, [("x-content-type-options", "nosniff")])


DEFAULT_GUARD: Final = HostGuard()

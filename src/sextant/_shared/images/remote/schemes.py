"""Choosing between TLS and plain HTTP for a registry that may speak either. No credentials are sent meanwhile.

Upstream counterpart: containerd's ``NewHTTPFallback``.
"""

import ssl
from dataclasses import replace
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.remote.auth import request_headers
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.messages import TransportError

_HANDSHAKE_SECONDS = 10.0
_NOT_TLS = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"})
"""OpenSSL's reasons for an answer that is no TLS record, before and since its version 3.2."""


async def with_scheme(server: RegistryHost, clock: Clock, egress: EgressPolicy | None) -> RegistryHost:
    """Return a ``server`` that ``may_use_tls`` with the scheme to use: plain HTTP only if it was seen to speak that.

    Raises:
        TransportError: it answers in neither way.

    """
    plain, port = replace(server, may_use_tls=False), urlsplit(server.origin).port
    secure = replace(plain, scheme="https")
    if port == 80:
        return plain
    try:
        status = await _ping(replace(secure, dial_seconds=min(server.dial_seconds, _HANDSHAKE_SECONDS)), clock, egress)
    except TransportError as problem:
        cause = problem.__cause__
        reason = str(getattr(cause, "reason", ""))
        if reason in _NOT_TLS:
            return plain
        if isinstance(cause, ssl.SSLCertVerificationError) or "ALERT" in reason:
            raise
        return secure if await _ping(plain, clock, egress) == 400 else plain  # TLS servers answer plain HTTP with 400
    return plain if port is None and status == 404 else secure  # port 443 may belong to another server than port 80


async def _ping(server: RegistryHost, clock: Clock, egress: EgressPolicy | None) -> int:
    """Return the status of an anonymous request for the API's root."""
    http = RegistryHttp(server, clock, silence=server.dial_seconds, egress=egress)
    try:
        reply = await http.send("GET", f"{server.origin}{server.path}/", request_headers((), ()))
        await reply.close()
        return reply.status
    finally:
        await http.close()

"""Socket helpers shared by client and server: TCP keepalive, peer addresses and ALPN."""

import asyncio
import socket
import struct
import sys
from contextlib import suppress

from sextant._shared.wire.http.messages import Peer
from sextant._shared.wire.tls import identity_of

_ANSWERS = (("TCP_KEEPIDLE", 30), ("TCP_KEEPALIVE", 30), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 4))
_NO_LINGER = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)


def keep_alive(transport: asyncio.BaseTransport) -> None:
    """Enable TCP keepalive: after 30 s idle, 4 probes 10 s apart."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in {socket.AF_INET, socket.AF_INET6}:
        return
    with suppress(OSError):  # macOS refuses options once the peer has reset the connection
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in _ANSWERS:
            if hasattr(socket, option):  # the idle time is TCP_KEEPALIVE on macOS
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


def reset_on_close(transport: asyncio.BaseTransport) -> None:
    """Make closing send a TCP reset, which the peer cannot take for the end of a body."""
    sock = None if transport.is_closing() else transport.get_extra_info("socket")
    if sock is not None:
        with suppress(OSError):  # the peer may be gone
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)


def peer_address(transport: asyncio.BaseTransport) -> str:
    """Return the peer's address: "host:port" for TCP, otherwise "unix"."""
    name = transport.get_extra_info("peername")
    if not isinstance(name, tuple):
        return "unix"
    host, port = name[0], name[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def peer_of(transport: asyncio.BaseTransport) -> Peer:
    """Return the peer's address and TLS identity. It is called once per connection."""
    address = peer_address(transport)
    tls = transport.get_extra_info("ssl_object")
    if tls is None:
        return Peer(address)
    der: bytes | None = tls.getpeercert(binary_form=True)
    return Peer(address, is_tls=True, identity=identity_of(der) if der else None)


def chosen_protocol(transport: asyncio.BaseTransport) -> str | None:
    """Return the protocol negotiated by ALPN: "" if none was negotiated, None without TLS."""
    tls = transport.get_extra_info("ssl_object")
    return None if tls is None else tls.selected_alpn_protocol() or ""

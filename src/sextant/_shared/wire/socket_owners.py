"""Finds the user at the other end of a TCP connection, by asking Linux for the peer's socket (sock_diag(7))."""

import errno
import os
import socket
import struct
import sys
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, Final, NamedTuple

_NETLINK_ROUTE, _NETLINK_SOCK_DIAG = 0, 4
_NLMSG_ERROR, _SOCK_DIAG_BY_FAMILY, _RTM_GETROUTE = 2, 20, 26
_NLM_F_REQUEST = 1
_RTA_DST, _RTN_LOCAL = 1, 2
_SO_ORIGINAL_DST = 80
_TCP_LISTEN = 10
_ALL_STATES = 0xFFFFFFFF
_NO_COOKIE = b"\xff" * 8
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EHOSTUNREACH)

_HEADER: Final = struct.Struct("=IHHII")  # nlmsghdr
_ERROR: Final = struct.Struct("=i")  # nlmsgerr
_DIAG_REQUEST: Final = struct.Struct("=BBxxI")  # inet_diag_req_v2, up to the socket's id
_ENDS: Final = struct.Struct("!HH16s16s")  # inet_diag_sockid, up to the interface
_INTERFACE: Final = struct.Struct("=I")
_DIAG_ANSWER: Final = struct.Struct("=xB62xII")  # the state, user and inode of inet_diag_msg
_ROUTE: Final = struct.Struct("=BB5xB4x")  # the family, prefix length and type of rtmsg
_ATTRIBUTE: Final = struct.Struct("=HH")  # rtattr
_SOCKADDR_IN: Final = struct.Struct("!2xH4s8x")


class _End(NamedTuple):
    address: IPv4Address | IPv6Address
    port: int
    interface: int = 0

    @property
    def family(self) -> int:
        return socket.AF_INET if self.address.version == 4 else socket.AF_INET6


def peer_user(connection: socket.socket) -> int | None:
    """Return the user id of an accepted connection's client, or None for a client in another machine or pod.

    Raises:
        OSError: the client is local and its user cannot be told, for example because it has closed its socket.

    """
    client = _end_of(connection.getpeername())
    for server in _dialed_ends(connection):
        if (user := _owner_of(client, server)) is not None:
            return user
    if _is_local(client):
        raise OSError(errno.ENOENT, "the kernel does not list the client's socket")
    return None


def _end_of(name: tuple[Any, ...]) -> _End:
    address = ip_address(name[0].partition("%")[0])
    if isinstance(address, IPv6Address):
        return _End(address.ipv4_mapped or address, name[1], name[3])
    return _End(address, name[1])


def _dialed_ends(connection: socket.socket) -> Iterator[_End]:
    """Yield the server's address as its client may know it: the real one, and the one before DNAT, as of a Service."""
    yield _end_of(connection.getsockname())
    try:
        original = connection.getsockopt(socket.IPPROTO_IP, _SO_ORIGINAL_DST, _SOCKADDR_IN.size)
    except OSError:  # the connection is not tracked, so it was not translated
        return
    port, address = _SOCKADDR_IN.unpack(original)
    yield _End(IPv4Address(address), port)


def _owner_of(client: _End, server: _End) -> int | None:
    """Return the user whose open socket in this network namespace is connected from ``client`` to ``server``."""
    request = (
        _DIAG_REQUEST.pack(client.family, socket.IPPROTO_TCP, _ALL_STATES)
        + _ENDS.pack(client.port, server.port, client.address.packed, server.address.packed)
        + _INTERFACE.pack(client.interface)
        + _NO_COOKIE
    )
    try:
        answer = _ask_kernel(_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, request)
    except FileNotFoundError:
        return None
    state, user, inode = _DIAG_ANSWER.unpack_from(answer)
    # Without a match, the kernel answers with a listener on the client's port. A closed socket is reported as root's.
    return int(user) if state != _TCP_LISTEN and inode else None


def _is_local(end: _End) -> bool:
    address = end.address.packed
    request = _ROUTE.pack(end.family, 8 * len(address), 0)
    request += _ATTRIBUTE.pack(_ATTRIBUTE.size + len(address), _RTA_DST) + address
    try:
        answer = _ask_kernel(_NETLINK_ROUTE, _RTM_GETROUTE, request)
    except OSError as error:
        if error.errno in _NO_ROUTE:
            return False
        raise
    _family, _length, kind = _ROUTE.unpack_from(answer)
    return bool(kind == _RTN_LOCAL)


def _ask_kernel(protocol: int, kind: int, request: bytes) -> bytes:
    """Send one netlink request, and return its answer's payload. The kernel has answered when ``send`` returns."""
    if sys.platform != "linux":
        raise OSError(errno.ENOSYS, "only Linux tells which user has made a connection")
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol) as link:
        link.send(_HEADER.pack(_HEADER.size + len(request), kind, _NLM_F_REQUEST, 0, 0) + request)
        answer = link.recv(8192)
    payload = answer[_HEADER.size :]
    if _HEADER.unpack_from(answer)[1] == _NLMSG_ERROR:
        code = -_ERROR.unpack_from(payload)[0]
        raise OSError(code, os.strerror(code))
    return payload

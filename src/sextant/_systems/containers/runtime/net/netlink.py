"""A minimal rtnetlink client for setting up the bridge network without running external programs."""

import errno
import os
import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from types import TracebackType
from typing import Self

_HEADER = struct.Struct("=IHHII")
_LINK = struct.Struct("=BxHiII")
_ADDRESS = struct.Struct("=BBBBi")
_ROUTE = struct.Struct("=BBBBBBBBI")
_ERROR, _DONE = 2, 3
_NEWLINK, _DELLINK, _GETLINK, _SETLINK, _NEWADDR, _NEWROUTE = 16, 17, 18, 19, 20, 24
_REQUEST, _ACK, _EXCL, _CREATE, _REPLACE = 0x1, 0x4, 0x200, 0x400, 0x100
_GETROUTE = 26
_DUMP = 0x300
_RTA_DST = 1
_IFF_UP = 1
_IFLA_ADDRESS, _IFLA_IFNAME, _IFLA_MTU, _IFLA_MASTER, _IFLA_PROTINFO, _IFLA_LINKINFO = 1, 3, 4, 10, 12, 18
_IFLA_NET_NS_FD = 28
_INFO_KIND, _INFO_DATA, _VETH_PEER = 1, 2, 1
_BRPORT_MODE = 4
_NESTED = 0x8000


class NetlinkError(OSError):
    """The kernel refused a request."""


class RouteSocket:
    """A netlink socket; it acts in the network namespace in which it was opened."""

    def __init__(self, raw: socket.socket | None = None) -> None:
        self._socket = raw or socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, 0)
        self._socket.bind((0, 0))
        self._sequence = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def index(self, name: str) -> int:
        """Return the index of a link, 0 if there is none of that name."""
        request = _LINK.pack(0, 0, 0, 0, 0) + _attribute(_IFLA_IFNAME, name.encode() + b"\0")
        try:
            for kind, payload in self._ask(_GETLINK, _REQUEST, request, "get link"):
                if kind == _NEWLINK:
                    return int(_LINK.unpack_from(payload)[2])
        except NetlinkError as problem:
            if problem.errno in (19, 2):
                return 0
            raise
        return 0

    def add_bridge(self, name: str, mtu: int) -> None:
        info = _attribute(_IFLA_LINKINFO, _attribute(_INFO_KIND, b"bridge"))
        names = _attribute(_IFLA_IFNAME, name.encode() + b"\0") + _attribute(_IFLA_MTU, struct.pack("=I", mtu))
        # without an address of its own it takes its ports' lowest, and pods lose their gateway when that port goes
        names += _attribute(_IFLA_ADDRESS, b"\x02" + os.urandom(5))
        self._change(_NEWLINK, _CREATE | _EXCL, _LINK.pack(0, 0, 0, 0, 0) + names + info, f"add bridge {name}")

    def add_veth(self, name: str, peer: str, peer_netns: int, mtu: int) -> None:
        """Create a veth pair: ``name`` here, and ``peer`` in the network namespace ``peer_netns``."""
        size = _attribute(_IFLA_MTU, struct.pack("=I", mtu))
        other = (
            _LINK.pack(0, 0, 0, 0, 0)
            + _attribute(_IFLA_IFNAME, peer.encode() + b"\0")
            + size
            + _attribute(_IFLA_NET_NS_FD, struct.pack("=I", peer_netns))
        )
        data = _attribute(_INFO_DATA | _NESTED, _attribute(_VETH_PEER | _NESTED, other))
        info = _attribute(_IFLA_LINKINFO | _NESTED, _attribute(_INFO_KIND, b"veth") + data)
        head = _LINK.pack(0, 0, 0, 0, 0) + _attribute(_IFLA_IFNAME, name.encode() + b"\0") + size
        self._change(_NEWLINK, _CREATE | _EXCL, head + info, f"add veth {name}")

    def set_up(self, index: int, *, master: int = 0, address: bytes = b"") -> None:
        extra = _attribute(_IFLA_MASTER, struct.pack("=I", master)) if master else b""
        extra += _attribute(_IFLA_ADDRESS, address) if address else b""
        self._change(_NEWLINK, 0, _LINK.pack(0, 0, index, _IFF_UP, _IFF_UP) + extra, f"set link {index} up")

    def set_mtu(self, index: int, mtu: int) -> None:
        size = _attribute(_IFLA_MTU, struct.pack("=I", mtu))
        self._change(_NEWLINK, 0, _LINK.pack(0, 0, index, 0, 0) + size, f"set the MTU of link {index} to {mtu}")

    def set_hairpin(self, index: int) -> None:
        """Enable hairpin mode on a bridge port, so that a pod can reach itself through a Service."""
        mode = _attribute(_IFLA_PROTINFO | _NESTED, _attribute(_BRPORT_MODE, b"\1"))
        head = _LINK.pack(socket.AF_BRIDGE if hasattr(socket, "AF_BRIDGE") else 7, 0, index, 0, 0)
        # a new link's request would be answered with success and change nothing
        self._change(_SETLINK, 0, head + mode, f"set hairpin mode on link {index}")

    def delete_link(self, index: int) -> None:
        self._change(_DELLINK, 0, _LINK.pack(0, 0, index, 0, 0), f"delete link {index}")

    def discard_link(self, name: str) -> None:
        """Delete a link, if it exists."""
        try:
            if index := self.index(name):
                self.delete_link(index)
        except NetlinkError as problem:
            if problem.errno != errno.ENODEV:  # it went with its namespace meanwhile
                raise

    def destinations(self) -> list[IPv4Network]:
        """Return the destinations of the IPv4 routes in all tables, without default routes."""
        request = _ROUTE.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)
        found = []
        for kind, payload in self._ask(_GETROUTE, _REQUEST | _DUMP | _ACK, request, "list routes"):
            if kind == _NEWROUTE and (address := dict(_attributes(payload[_ROUTE.size :])).get(_RTA_DST)):
                prefix_length = _ROUTE.unpack_from(payload)[1]
                found.append(IPv4Network((address, prefix_length)))
        return found

    def add_address(self, index: int, address: IPv4Interface) -> None:
        """Add an IP address to a network interface. It is not an error if it already has the address."""
        body = _ADDRESS.pack(socket.AF_INET, address.network.prefixlen, 0, 0, index)
        packed = address.ip.packed
        body += _attribute(1, packed) + _attribute(2, packed) + _attribute(4, address.network.broadcast_address.packed)
        self._change(_NEWADDR, _CREATE | _REPLACE, body, f"add address {address}")

    def add_default_route(self, gateway: IPv4Address, index: int) -> None:
        body = _ROUTE.pack(socket.AF_INET, 0, 0, 0, 254, 3, 0, 1, 0)
        body += _attribute(5, gateway.packed) + _attribute(4, struct.pack("=I", index))
        self._change(_NEWROUTE, _CREATE | _REPLACE, body, f"add default route via {gateway}")

    def _change(self, kind: int, flags: int, body: bytes, what: str) -> None:
        for _ in self._ask(kind, _REQUEST | _ACK | flags, body, what):
            pass

    def _ask(self, kind: int, flags: int, body: bytes, what: str) -> Iterator[tuple[int, bytes]]:
        self._sequence += 1
        self._socket.send(_HEADER.pack(_HEADER.size + len(body), kind, flags, self._sequence, 0) + body)
        while True:
            data = self._socket.recv(1 << 16)
            position = 0
            while position < len(data):
                length, answer, _, sequence, _ = _HEADER.unpack_from(data, position)
                payload = data[position + _HEADER.size : position + length]
                position += (length + 3) & ~3
                if sequence != self._sequence:
                    continue
                if answer == _ERROR:
                    code = -struct.unpack_from("=i", payload)[0]
                    if code:
                        raise NetlinkError(code, f"{what}: {os.strerror(code)}")
                    return
                yield answer, payload
                if answer == _DONE or not flags & _ACK:
                    return


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    position = 0
    while position < len(data):
        length, kind = struct.unpack_from("=HH", data, position)
        yield kind, data[position + 4 : position + length]
        position += (length + 3) & ~3


def _attribute(kind: int, data: bytes) -> bytes:
    length = 4 + len(data)
    return struct.pack("=HH", length, kind) + data + b"\0" * (-length % 4)

"""Deleting stale UDP conntrack entries over netlink.

NAT rules apply only to a flow's first datagram, so code that changes the rules must delete the entries that the old
rules created.
"""

import errno
import os
import socket
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

_NETFILTER = 12
_GET, _DELETE = 0x101, 0x102
_ERROR, _DONE = 2, 3
_REQUEST, _ACK, _DUMP = 0x1, 0x4, 0x300
_HEADER = struct.Struct("=IHHII")
_FAMILY = struct.pack("=BBH", socket.AF_INET, 0, 0)
_ORIGINAL, _REPLY, _ZONE = 1, 2, 18
_IP, _PROTOCOL = 1, 2
_SOURCE, _DESTINATION = 1, 2
_NUMBER, _DESTINATION_PORT = 1, 3
_KIND_MASK = 0x3FFF


@dataclass(frozen=True, slots=True)
class Flow:
    """A UDP conntrack entry for ``destination``:``port``. ``server`` is the reply source, which differs after DNAT."""

    destination: str
    port: int
    server: str


def forget_flows(is_stale: Callable[[Flow], bool]) -> int:
    """Delete the IPv4 UDP conntrack entries for which ``is_stale`` returns True, and return their number.

    Raises:
        OSError: conntrack is unavailable, or permission is denied.

    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETFILTER) as link:
        link.bind((0, 0))
        doomed = [attributes for flow, attributes in _flows(link) if is_stale(flow)]
        for attributes in doomed:
            _delete(link, attributes)
    return len(doomed)


def local_addresses(table: Path = Path("/proc/net/fib_trie")) -> frozenset[str]:
    """Return the local IPv4 addresses in the calling thread's network namespace.

    ``table`` is the kernel's ``fib_trie`` file, which lists them.
    """
    found, last = set(), ""
    for line in table.read_text().splitlines():
        if "|--" in line:
            last = line.split()[-1]
        elif "/32 host LOCAL" in line:
            found.add(last)
    return frozenset(found)


def _flows(link: socket.socket) -> Iterator[tuple[Flow, bytes]]:
    """Yield each UDP conntrack entry with the netlink attributes that identify it."""
    _send(link, _GET, _REQUEST | _DUMP, b"")
    for payload in _answers(link):
        entry = _attributes(payload[len(_FAMILY) :])
        original, reply = _attributes(entry.get(_ORIGINAL, b"")), _attributes(entry.get(_REPLY, b""))
        protocol = _attributes(original.get(_PROTOCOL, b""))
        if protocol.get(_NUMBER) != bytes([socket.IPPROTO_UDP]):
            continue
        there, back = _attributes(original.get(_IP, b"")), _attributes(reply.get(_IP, b""))
        if _DESTINATION in there and _SOURCE in back:
            port = int.from_bytes(protocol.get(_DESTINATION_PORT, b"\0\0"), "big")
            flow = Flow(socket.inet_ntoa(there[_DESTINATION]), port, socket.inet_ntoa(back[_SOURCE]))
            zone = _attribute(_ZONE, entry[_ZONE]) if _ZONE in entry else b""
            yield flow, _attribute(_ORIGINAL | 0x8000, entry[_ORIGINAL]) + zone


def _delete(link: socket.socket, attributes: bytes) -> None:
    _send(link, _DELETE, _REQUEST | _ACK, attributes)
    try:
        for _ in _answers(link):
            pass
    except FileNotFoundError:
        return  # it has just ended by itself


def _send(link: socket.socket, kind: int, flags: int, body: bytes) -> None:
    link.send(_HEADER.pack(_HEADER.size + len(_FAMILY) + len(body), kind, flags, 1, 0) + _FAMILY + body)


def _answers(link: socket.socket) -> Iterator[bytes]:
    """Yield the payloads of a netlink reply until the kernel signals its end."""
    while True:
        data = link.recv(1 << 18)
        position = 0
        while position < len(data):
            length, kind, _, _, _ = _HEADER.unpack_from(data, position)
            payload = data[position + _HEADER.size : position + length]
            position += (length + 3) & ~3
            if kind == _DONE:
                return
            if kind == _ERROR:
                code = -struct.unpack_from("=i", payload)[0]
                if code:
                    raise OSError(code, f"connection tracking: {os.strerror(code)}")
                return
            yield payload


def _attributes(data: bytes) -> dict[int, bytes]:
    found: dict[int, bytes] = {}
    position = 0
    while position + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, position)
        if length < 4:
            raise OSError(errno.EBADMSG, "connection tracking: an attribute without length")
        found[kind & _KIND_MASK] = data[position + 4 : position + length]
        position += (length + 3) & ~3
    return found


def _attribute(kind: int, data: bytes) -> bytes:
    length = 4 + len(data)
    return struct.pack("=HH", length, kind) + data + b"\0" * (-length % 4)

"""Counts a pod's outgoing calls in the kernel, without connection tracking.

Each IP family has a table with three sets, keyed by the server's address, protocol and port:

- ``sent`` counts SYNs, and UDP datagrams from an ephemeral port to a lower one;
- ``answered`` counts SYN-ACKs, and datagrams in the other direction;
- ``refused`` counts resets that answer a SYN, and ICMP's "port unreachable".

A fourth set, ``missed``, counts by protocol the packets for which a set had no room. A set's listing cannot show that
it is full, as it omits expired elements, which keep their room until they are collected.

What was sent after the last answer of either kind is unanswered. The chains lie outside any NAT in the pod, so they see
the addresses that the program used. They drop nothing.

The rules use only expressions that the kernel evaluates inline. One ``inet`` table would need ``meta``, which makes
each packet dearer.
"""

import contextlib
import socket
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache, partial
from ipaddress import IPv6Address, ip_address
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.linux.netns import PORT_FORWARD_TTL
from sextant._shared.kube.kinds.flows import DNS_PORT, RETENTION_SECONDS, Flow, Outcome, Peer
from sextant._systems.kubernetes.node.flows import netlink as nft
from sextant._systems.kubernetes.node.flows.netlink import NETWORK_HEADER, TRANSPORT_HEADER, Tally

TABLE = "sextant_flows"
PROTOCOLS = {socket.IPPROTO_TCP: "TCP", socket.IPPROTO_UDP: "UDP"}
_SETS = ("sent", "answered", "refused")
_MISSED = "missed"
_FIRST_EPHEMERAL_PORT = 32768
_SYN, _RST, _ACK = 0x02, 0x04, 0x10
_ICMP_HEADER_BYTES = 8
_ANSWER_SECONDS = 1.0
"""How long an answer may take. TCP then repeats its SYN, and ICMP errors are limited to one in this time."""
MAX_SOCKETS = 20_000
_ESTABLISHED, _LISTENING = "01", "0A"


class _Family(NamedTuple):
    """An IP version: its name and address type in nftables, its header's layout, and its ICMP."""

    name: str
    address_type: int
    address_bytes: int
    source_at: int
    protocol_at: int
    ttl_at: int
    header_bytes: int
    icmp: int
    port_unreachable: int


_FAMILIES = (
    _Family(
        "ip",
        7,
        address_bytes=4,
        source_at=12,
        protocol_at=9,
        ttl_at=8,
        header_bytes=20,
        icmp=1,
        port_unreachable=0x0303,
    ),
    _Family(
        "ip6",
        8,
        address_bytes=16,
        source_at=8,
        protocol_at=6,
        ttl_at=7,
        header_bytes=40,
        icmp=58,
        port_unreachable=0x0104,
    ),
)


class Target(NamedTuple):
    address: str
    protocol: str
    port: int

    @classmethod
    def of_key(cls, key: bytes) -> Target:
        """Decode a set's key, in which each field is padded to four bytes."""
        return cls(str(ip_address(key[:-8])), PROTOCOLS.get(key[-8], ""), int.from_bytes(key[-4:-2]))


class Counts(NamedTuple):
    sent: Mapping[Target, Tally]
    answered: Mapping[Target, Tally]
    refused: Mapping[Target, Tally]


def start_counting(table: nft.Table) -> None:
    for family in _FAMILIES:
        table.ensure(family.name, _table_contents(family))


@cache
def _table_contents(family: _Family) -> bytes:
    tcp = _protocol_is(family, socket.IPPROTO_TCP)
    udp = _protocol_is(family, socket.IPPROTO_UDP)
    has_no_sequence_number = nft.load(TRANSPORT_HEADER, 4, 4) + nft.compare(0, 4)
    is_own = nft.load(NETWORK_HEADER, family.ttl_at, 1) + nft.compare(PORT_FORWARD_TTL, 1, nft.UNEQUAL)
    outgoing = [
        tcp + _flags(_SYN | _ACK, _SYN, nft.UNEQUAL) + nft.accept(),
        *_counting(family, tcp + is_own, "sent"),
        *_counting(family, udp + _ports(nft.AT_LEAST, nft.LESS), "sent"),
    ]
    incoming = [
        tcp + _flags(_SYN | _RST, 0) + nft.accept(),
        tcp + _flags(_ACK, 0) + nft.accept(),
        *_counting(family, tcp + _flags(_SYN, _SYN), "answered"),
        *_counting(family, tcp + has_no_sequence_number, "refused"),  # unlike the reset of an established connection
        *_counting(family, udp + _ports(nft.LESS, nft.AT_LEAST), "answered"),
        *_counting(family, _is_port_unreachable(family), "refused", _quoted_server(family)),
    ]
    key_type = family.address_type << 12 | 12 << 6 | 13  # address . inet_proto . inet_service
    messages = [nft.new_set(family.name, TABLE, name, key_type, family.address_bytes + 8) for name in _SETS]
    messages.append(nft.new_set(family.name, TABLE, _MISSED, key_type=12, key_length=1))
    messages.append(nft.new_chain(family.name, TABLE, "output", nft.HOOK_OUTPUT, -300, outgoing))
    messages.append(nft.new_chain(family.name, TABLE, "input", nft.HOOK_INPUT, 300, incoming))
    return b"".join(messages)


def _protocol_is(family: _Family, protocol: int) -> bytes:
    return nft.load(NETWORK_HEADER, family.protocol_at, 1) + nft.compare(protocol)


def _flags(among: int, flags: int, operator: int = nft.EQUAL) -> bytes:
    """Compare TCP's flags, which are the second byte of the header's fourth word."""
    return nft.load(TRANSPORT_HEADER, 12, 4) + nft.mask(among << 16) + nft.compare(flags << 16, 4, operator)


def _ports(source_operator: int, destination_operator: int) -> bytes:
    """Compare both ports with the first ephemeral one."""
    source = nft.load(TRANSPORT_HEADER, 0, 2) + nft.compare(_FIRST_EPHEMERAL_PORT, 2, source_operator)
    return source + nft.load(TRANSPORT_HEADER, 2, 2) + nft.compare(_FIRST_EPHEMERAL_PORT, 2, destination_operator)


def _counting(family: _Family, match: bytes, name: str, key: bytes = b"") -> list[bytes]:
    """Return a rule that counts the matching packets in a set, and one that they reach only if the set is full."""
    protocol = nft.load(NETWORK_HEADER, family.protocol_at, 1)
    return [
        match + (key or _server(family, name)) + nft.count_in(name) + nft.accept(),
        match + protocol + nft.count_in(_MISSED) + nft.accept(),
    ]


def _server(family: _Family, name: str) -> bytes:
    """Load a packet's server as the key: the destination of what is sent, else the source."""
    address_at, port_at = (family.source_at + family.address_bytes, 2) if name == "sent" else (family.source_at, 0)
    words = family.address_bytes // 4
    steps = [
        nft.load(NETWORK_HEADER, address_at, family.address_bytes),
        nft.load(NETWORK_HEADER, family.protocol_at, 1, words),
        nft.load(TRANSPORT_HEADER, port_at, 2, words + 1),
    ]
    return b"".join(steps)


def _is_port_unreachable(family: _Family) -> bytes:
    return (
        _protocol_is(family, family.icmp) + nft.load(TRANSPORT_HEADER, 0, 2) + nft.compare(family.port_unreachable, 2)
    )


def _quoted_server(family: _Family) -> bytes:
    """Load the destination of the packet that an ICMP error quotes as the key."""
    words = family.address_bytes // 4
    steps = [
        nft.load(TRANSPORT_HEADER, _ICMP_HEADER_BYTES + family.source_at + family.address_bytes, family.address_bytes),
        nft.load(TRANSPORT_HEADER, _ICMP_HEADER_BYTES + family.protocol_at, 1, words),
        nft.load(TRANSPORT_HEADER, _ICMP_HEADER_BYTES + family.header_bytes + 2, 2, words + 1),
    ]
    return b"".join(steps)


def read_counts(table: nft.Table, clock: Clock) -> Counts:
    """Read the sets. ``sent`` is first, so that a call made meanwhile does not look unanswered."""

    def read(name: str) -> dict[Target, Tally]:
        return {
            Target.of_key(key): tally
            for family in _FAMILIES
            for key, tally in table.read(family.name, name, family.address_bytes + 8, clock.now()).items()
        }

    return Counts(*map(read, _SETS))


def has_missed_calls(table: nft.Table, clock: Clock) -> bool:
    """Whether a set has had no room for a packet within the retention."""
    return any(table.read(family.name, _MISSED, 1, clock.now()) for family in _FAMILIES)


def tcp_sockets() -> Iterator[str]:
    """Yield the lines of /proc/net/tcp and tcp6 in this thread's network namespace, up to a limit each."""
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(FileNotFoundError), Path("/proc/thread-self/net", name).open() as lines:  # no IPv6
            yield from islice(lines, 1, 1 + MAX_SOCKETS)


def open_connections(sockets: Iterable[str], called: Collection[Target]) -> dict[Target, int]:
    """Count the established connections that the pod has opened, also those whose handshake has left the sets."""
    rows = [line.split(maxsplit=4)[1:4] for line in sockets]
    listening = {int(local[-4:], 16) for local, _, state in rows if state == _LISTENING}
    counts = Counter[Target]()
    for local, remote, state in rows:
        own_port = int(local[-4:], 16)
        if state == _ESTABLISHED and own_port not in listening:
            target = Target(_proc_address(remote[:-5]), "TCP", int(remote[-4:], 16))
            if own_port >= _FIRST_EPHEMERAL_PORT or target in called:
                counts[target] += 1
    return dict(counts.most_common(nft.MAX_ELEMENTS))


def _proc_address(text: str) -> str:
    words = (int(text[start : start + 8], 16) for start in range(0, len(text), 8))
    address = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    return str(address.ipv4_mapped or address) if isinstance(address, IPv6Address) else str(address)


def flows_of(
    source: Peer, counts: Counts, established: Mapping[Target, int], now: float, *, is_complete: bool = True
) -> Iterator[Flow]:
    """Yield a flow for each outcome of the calls to each target. Incomplete counts may lack a call's answer."""
    for target in sorted({*counts.sent, *established}):
        sent, answered, refused = (tallies.get(target, Tally()) for tallies in counts)
        flow = partial(Flow, source, target.address, target.port, target.protocol)
        still_open = established.get(target, 0)
        if answered.packets or still_open:
            last = answered.last or now - RETENTION_SECONDS
            yield flow(Outcome.CONNECTED, max(answered.packets, still_open), last, open=still_open)
        if refused.packets and not _has_fallen_back(target, counts):
            yield flow(Outcome.REFUSED, refused.packets, refused.last)
        missing = sent.packets - answered.packets - refused.packets
        silent_seconds = sent.last - max(answered.last, refused.last)
        if missing <= 0 or silent_seconds < 1.5 * _ANSWER_SECONDS or not is_complete:
            continue
        if target.protocol == "UDP" and target.port != DNS_PORT:
            yield flow(Outcome.SENT, missing, sent.last)
        elif missing > 2 or now - sent.last > _ANSWER_SECONDS / 2:  # else the answer may be on its way
            yield flow(Outcome.UNANSWERED, missing, sent.last)


def _has_fallen_back(target: Target, counts: Counts) -> bool:
    """Whether a refusal at one address of ``localhost`` is part of a call that is reported under the other."""
    if target.address == "::1":
        other = counts.sent.get(target._replace(address="127.0.0.1"))
    elif target.address == "127.0.0.1":
        other = counts.answered.get(target._replace(address="::1"))
    else:
        return False
    return other is not None and other.last > counts.refused[target].last - _ANSWER_SECONDS

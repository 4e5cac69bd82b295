"""The names that a pod has looked up, taken from the DNS replies that it receives over UDP and IPv4.

A resolver asks for a name under each search domain, and most of those questions fail. So the replies are grouped by the
name that the program gave, and a lookup has failed only as often as every question of its group has.
"""

import ctypes
import re
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from sextant._shared.kube.kinds.flows import DNS_PORT, RETENTION_SECONDS, FailedLookup, Peer
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.replies import read_addresses

MAX_NAMES = 1024
_MAX_ADDRESSES = 16
_SEARCH_SECONDS = 5.0
"""How long a resolver may take to go through the search domains."""
_SO_ATTACH_FILTER, _SO_MEMINFO = 26, 55
_MEMINFO = struct.Struct("9I")  # up to SK_MEMINFO_DROPS of linux/sock_diag.h
_UDP_HEADER_BYTES = 8
_FROM_DNS_PORT = (  # classic BPF: operation, jump if true, jump if false, operand
    (0xB1, 0, 0, 0),  # take the IP header's length
    (0x48, 0, 0, 0),  # load the source port behind it
    (0x15, 0, 1, DNS_PORT),
    (0x06, 0, 0, 0xFFFF),  # keep the packet
    (0x06, 0, 0, 0),
)


def open_tap() -> socket.socket:
    """Return a socket that gets a copy of each DNS reply in this thread's network namespace."""
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in _FROM_DNS_PORT))
    reference = struct.pack("HP", len(_FROM_DNS_PORT), ctypes.addressof(program))
    tap = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_UDP)
    try:
        tap.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, reference)
    except OSError:
        tap.close()
        raise
    return tap


def lost_replies(tap: socket.socket) -> int:
    """Return how many replies have found the tap's buffer full since it was opened."""
    return int(_MEMINFO.unpack(tap.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))[-1])


def udp_payload(packet: bytes) -> bytes:
    return packet[(packet[0] & 0xF) * 4 + _UDP_HEADER_BYTES :]


@dataclass(slots=True)
class _Question:
    """What the replies have said of one full name."""

    failures: int = 0
    failed: float = 0.0
    resolved: float = 0.0
    addresses: Sequence[str] = ()
    has_ipv6: bool = False


class Lookups:
    """One pod's latest ``MAX_NAMES`` questions for addresses. ``searches`` are its search domains."""

    def __init__(self, searches: Sequence[str]) -> None:
        self._suffixes = sorted({"." + domain.lower().strip(".") for domain in searches}, key=len, reverse=True)
        self._questions: dict[str, _Question] = {}
        self._forgotten = 0.0
        self._losses = 0
        self._last_loss = 0.0

    def note(self, message: bytes, now: float) -> None:
        reply = read_addresses(message)
        if reply is None or (reply.type == dns.AAAA and not reply.has_addresses):
            return
        question = self._questions.pop(reply.name, None) or _Question()
        self._questions[reply.name] = question
        if reply.type == dns.AAAA:
            question.has_ipv6 = True
        elif reply.has_addresses:
            question.resolved = now
            question.addresses = [*dict.fromkeys([*reply.addresses, *question.addresses])][:_MAX_ADDRESSES]
        else:
            question.failures += 1
            question.failed = now
        if len(self._questions) > MAX_NAMES:
            oldest = self._questions.pop(next(iter(self._questions)))
            self._forgotten = max(self._forgotten, oldest.failed, oldest.resolved)

    def note_losses(self, total: int, now: float) -> None:
        """Take the number of replies that were lost so far. Any of them may have ended a search with success."""
        if total != self._losses:
            self._losses = total
            self._last_loss = now

    def has_overflowed(self, now: float) -> bool:
        return max(self._forgotten, self._last_loss) > now - RETENTION_SECONDS

    def names(self) -> dict[str, str]:
        """Return, by address, the name that has last led to it."""
        answers = [(one.resolved, name, one.addresses) for name, group in self._groups() for one in group.values()]
        answers.sort(key=lambda answer: answer[0])
        return {address: _printable(name) for _, name, addresses in answers for address in addresses}

    def failures(self, source: Peer, now: float) -> Iterator[FailedLookup]:
        for name, group in self._groups():
            questions = group.values()
            resolved = max(question.resolved for question in questions)
            count = min(question.failures for question in questions)
            last = max(question.failed for question in questions if question.resolved == resolved)
            is_searching = name not in group and count == 1 and now - last < _SEARCH_SECONDS
            is_ipv6_only = not resolved and any(question.has_ipv6 for question in questions)
            may_lack_end = len(group) <= len(self._suffixes) and last < self._last_loss + _SEARCH_SECONDS
            if count and last > now - RETENTION_SECONDS and not (is_searching or is_ipv6_only or may_lack_end):
                asked = name if len(group) > 1 else next(iter(group))
                yield FailedLookup(source, _printable(asked), count, last, is_current=last > resolved)

    def _groups(self) -> Iterator[tuple[str, dict[str, _Question]]]:
        """Yield each name that a program gave, with its questions.

        The longest questions go first, since such a name may itself end in a search domain.
        """
        grouped = set[str]()
        for full_name in sorted(self._questions, key=len, reverse=True):
            if full_name not in grouped:
                name = full_name.removesuffix(next(filter(full_name.endswith, self._suffixes), ""))
                variants = (name + suffix for suffix in ("", *self._suffixes))
                group = {variant: self._questions[variant] for variant in variants if variant in self._questions}
                grouped.update(group)
                yield name, group


def _printable(name: str) -> str:
    r"""Escape spaces, backslashes, control characters and all that is not ASCII as ``\DDD`` (RFC 1035, 5.1)."""
    return re.sub(r"[^!-~]|\\", lambda match: f"\\{ord(match[0]):03}", name)

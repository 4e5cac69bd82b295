"""The listening sockets of this process's network namespace and the programs that own them, as ``ss -ltup`` shows."""

import contextlib
import os
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

_PROC = Path("/proc")
_LISTENING_STATES = {"TCP": "0A", "UDP": "07"}
"""``TCP_LISTEN``, and ``TCP_CLOSE``, which is the state of a UDP socket that is bound and not connected."""
_OWN_COMMAND = re.compile(r" -m (sextant run [\w-]+)")
_POD_CGROUP = re.compile(r"pod([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12})")


@dataclass(frozen=True, slots=True)
class ListeningSocket:
    """A TCP socket that listens, or a UDP socket that takes datagrams from any peer."""

    address: IPv4Address | IPv6Address
    port: int
    protocol: str
    inode: int
    uid: int = 0

    def serves(self, address: str) -> bool:
        """Whether it takes traffic to an IPv4 ``address``. The kernel does not list ``IPV6_V6ONLY``, so ``::`` does."""
        own = self.address.ipv4_mapped or self.address if isinstance(self.address, IPv6Address) else self.address
        return own.is_unspecified or str(own) == address


@dataclass(frozen=True, slots=True)
class SocketOwner:
    """A process that has a socket open. ``pod_uid`` is "" unless it is in a pod's cgroup."""

    pid: int
    program: str
    pod_uid: str = ""


def parse_sockets(table: str, protocol: str) -> Iterator[ListeningSocket]:
    """Yield the listening sockets of a table such as ``/proc/net/tcp6``, whose addresses are words in host order."""
    for fields in (line.split() for line in table.splitlines()[1:]):
        if fields[3] == _LISTENING_STATES[protocol]:
            address, port = fields[1].split(":")
            words = (int(address[start : start + 8], 16) for start in range(0, len(address), 8))
            packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
            uid = int("".join(fields[7:8]) or 0)
            inode = int("".join(fields[9:10]) or 0)
            yield ListeningSocket(ip_address(packed), int(port, 16), protocol, inode, uid)


def read_listeners() -> list[ListeningSocket]:
    """Return the listening TCP and UDP sockets; none on a system without ``/proc``."""
    sockets: list[ListeningSocket] = []
    for protocol in _LISTENING_STATES:
        for family in ("", "6"):
            with contextlib.suppress(FileNotFoundError):  # IPv6 is switched off
                sockets += parse_sockets((_PROC / "net" / f"{protocol.lower()}{family}").read_text(), protocol)
    return sockets


def socket_owner(inode: int) -> SocketOwner | None:
    """Return the process with the lowest pid that has a socket open; None if it is hidden or the kernel's own."""
    target = f"socket:[{inode}]"
    for pid in sorted(int(process.name) for process in _PROC.glob("[0-9]*")):
        process = _PROC / str(pid)
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if target in _open_files(process):
                own = _OWN_COMMAND.search((process / "cmdline").read_text(errors="replace").replace("\0", " "))
                program = own[1] if own else (process / "comm").read_text(errors="replace").strip()
                pod = _POD_CGROUP.search((process / "cgroup").read_text(errors="replace"))
                return SocketOwner(pid, program, pod[1].replace("_", "-") if pod else "")
    return None


def is_served_by(pids: Iterable[int], address: str, port: int) -> bool:
    """Whether a TCP port of an IPv4 ``address`` has listeners, and the processes ``pids`` have all of them open."""
    on_port = (found for found in read_listeners() if (found.protocol, found.port) == ("TCP", port))
    listening = {f"socket:[{found.inode}]" for found in on_port if found.serves(address)}
    opened: set[str] = set()
    for pid in pids:
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            opened.update(_open_files(_PROC / str(pid)))
    return bool(listening) and listening <= opened


def _open_files(process: Path) -> Iterator[str]:
    with os.scandir(process / "fd") as descriptors:
        for descriptor in descriptors:
            with contextlib.suppress(FileNotFoundError):  # closed meanwhile
                yield os.readlink(descriptor.path)  # noqa: PTH115 - the target is no path

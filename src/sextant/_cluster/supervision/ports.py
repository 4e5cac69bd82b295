"""Checks whether a TCP port is free, and finds the process that listens on it."""

import socket
from pathlib import Path

from sextant._shared.foundation.errors import SextantError

LISTENING = "0A"


class PortInUseError(SextantError):
    """Another process is listening on the port."""


def require_free(address: str, port: int, flag: str) -> None:
    """Check that the port is free. ``flag`` is the option that selects another.

    Raises:
        PortInUseError: it is not; the message names the process that holds it, if known.

    """
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
        except PermissionError as error:
            raise PortInUseError(
                f"port {port} on {address} cannot be used: ports below {first_unprivileged_port()} belong to root; "
                f"choose another port with {flag}"
            ) from error
        except OSError as error:
            holder = _holder(port)
            by = f" by {holder}" if holder else ""
            raise PortInUseError(
                f"port {port} on {address} cannot be used: {(error.strerror or str(error)).lower()}{by}; "
                f"stop that program or choose another port with {flag}"
            ) from error


def first_unprivileged_port() -> int:
    """Return the lowest port that any user may bind."""
    setting = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
    return int(setting.read_text()) if setting.exists() else 1024


def _holder(port: int) -> str:
    """Describe the process that listens on a port as ``process 123 (name)``, or return "" if /proc does not show it."""
    inodes = {inode for table in ("tcp", "tcp6") for inode in _listeners(Path("/proc/net") / table, port)}
    wanted = {f"socket:[{inode}]" for inode in inodes}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if any(str(link.readlink()) in wanted for link in (process / "fd").iterdir()):
                return f"process {process.name} ({(process / 'comm').read_text().strip()})"
        except OSError:  # it has ended, or belongs to another user
            continue
    return ""


def _listeners(table: Path, port: int) -> list[str]:
    if not table.exists():
        return []
    rows = [line.split() for line in table.read_text().splitlines()[1:]]
    return [row[9] for row in rows if row[3] == LISTENING and int(row[1].rpartition(":")[2], 16) == port]

"""Free TCP ports for servers that a test starts as subprocesses."""

import itertools
import os
import random
import socket
from collections.abc import Iterator
from functools import cache
from pathlib import Path

_EPHEMERAL = Path("/proc/sys/net/ipv4/ip_local_port_range")
_LOWEST = 10_000
_SIDECAR_PORTS = range(15_000, 15_100)  # the mesh refuses them as an application's


def free_port() -> int:
    """Return a free loopback TCP port.

    It is outside the ephemeral range, distinct between pytest-xdist workers, and reused only after all others, so
    nothing takes it before the server binds it.
    """
    while True:
        port = next(_candidates())
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port


@cache
def _candidates() -> Iterator[int]:
    limit = int(_EPHEMERAL.read_text().split()[0]) if _EPHEMERAL.exists() else 32_768
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
    first = _LOWEST + (int(worker) if worker.isdecimal() else 0)
    share = range(first, max(limit, _LOWEST + 1000), int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
    ports = [port for port in share if port not in _SIDECAR_PORTS]
    random.SystemRandom().shuffle(ports)
    return itertools.cycle(ports)

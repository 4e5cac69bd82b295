"""Sockets for the machine's loopback, for a rootless node, which has a loopback of its own.

Only clients that mean the machine ask for them. A probe of a pod on the node's network, for one, must not.
"""

import contextlib
import os
import socket
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path

from sextant._shared.wire.pod_network import receive_socket

BROKER_VARIABLE = "SEXTANT_MACHINE_SOCKETS"
"""Set for a rootless node: the broker of the machine's TCP sockets for IPv4, with the protocol of ``pod_network``."""
_is_chosen = ContextVar("is_machine_loopback_chosen", default=False)


def is_separate() -> bool:
    return BROKER_VARIABLE in os.environ


async def open_socket() -> socket.socket:
    return await receive_socket(Path(os.environ[BROKER_VARIABLE]))


@contextlib.contextmanager
def chosen() -> Iterator[None]:
    """Have the dialer connect to IPv4's loopback addresses on the machine, within this block."""
    token = _is_chosen.set(True)
    try:
        yield
    finally:
        _is_chosen.reset(token)


def is_chosen_for(address: str) -> bool:
    return _is_chosen.get() and address.startswith("127.")

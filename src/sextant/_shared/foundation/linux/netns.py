"""Running code in another network namespace. A socket opened there stays in it, whichever thread uses it."""

import contextlib
import socket
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sextant._shared.foundation.linux.cadvisor import links_of_process, parse_links
from sextant._shared.foundation.syscalls import CLONE_NEWNET, setns

PORT_FORWARD_TTL = 213
"""Marks the connections that port-forward opens inside a pod, which are not the pod's own calls."""


def open_socket(netns: Path, family: int, kind: int) -> socket.socket:
    return run_inside(netns, lambda: socket.socket(family, kind))


def link_counters(netns: Path, pids: Iterable[int] = ()) -> dict[str, list[int]]:
    """Return a network namespace's traffic counters (the /proc/net/dev columns) by interface, without loopback.

    If one of the processes ``pids`` is in the namespace, no thread needs to enter it.
    """
    for pid in pids:
        with contextlib.suppress(OSError):  # it has just ended
            if netns.samefile(f"/proc/{pid}/ns/net"):
                return links_of_process(pid)
    return parse_links(run_inside(netns, Path("/proc/thread-self/net/dev").read_text))


def run_inside[T](netns: Path, work: Callable[[], T]) -> T:
    """Run ``work`` in the network namespace ``netns``, on a short-lived thread: without root there is no way back."""

    def enter() -> T:
        with netns.open("rb") as namespace:
            setns(namespace.fileno(), CLONE_NEWNET)
        return work()

    with ThreadPoolExecutor(1, "namespace") as thread:
        return thread.submit(enter).result()

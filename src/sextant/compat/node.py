"""What only earlier releases' callers of the node agent and the runtime need."""

import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

from sextant.node.services.model import ServicePort

FORWARD_SECONDS = 2.0
MAX_BODY = 1 << 20
MAX_CRI_CALLS = 1024
MAX_FLOW_CALLS = 64
Method = Callable[[dict[str, Any]], Awaitable[dict[str, Any]]]
runtime_logger = logging.getLogger("sextant.runtime")


def stale_flows(old: Sequence[ServicePort], new: Sequence[ServicePort]) -> list[list[str]]:
    """Arguments for ``conntrack --delete``, one list a call.

    A flow to an endpoint that has left is dropped; so are all flows to an address that had no endpoint and now has one.
    """
    now = {port.key: port for port in new}
    before = {port.key: port for port in old}
    words = [list(call) for port in old for call in _left(port, now.get(port.key))]
    words += [list(call) for port in new for call in _arrived(before.get(port.key), port)]
    return [list(call) for call in dict.fromkeys(tuple(one) for one in words)]


def _left(old: ServicePort, new: ServicePort | None) -> Iterator[tuple[str, ...]]:
    if old.protocol != "UDP":
        return
    kept = {endpoint.address for endpoint in new.endpoints} if new else set()
    for address in old.addresses:
        for gone in sorted({endpoint.address for endpoint in old.endpoints} - kept):
            yield "--proto", "udp", "--orig-dst", address, "--dst-nat", gone


def _arrived(old: ServicePort | None, new: ServicePort) -> Iterator[tuple[str, ...]]:
    if new.protocol != "UDP" or not new.endpoints or old is None or old.endpoints:
        return
    for address in new.addresses:
        yield "--proto", "udp", "--orig-dst", address, "--orig-port-dst", str(new.port)

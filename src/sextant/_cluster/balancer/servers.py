"""The API servers that a balancer knows, their health, and the order in which it tries them. No I/O."""

import random
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.urls import join_host_port

DRAIN_SECONDS = 2.0
"""How long a server must go on failing its health checks before its connections are closed."""
FORMER_KEPT = 5


@dataclass(slots=True)
class Health:
    """The outcome of a server's health checks. Before the first one it is neither healthy nor failing."""

    is_healthy: bool = False
    failing_since: float | None = None


class ServerList:
    """Server addresses (``HOST:PORT``) in order of preference: configured, then listed, then formerly listed.

    Listed servers are those in the endpoints of the ``kubernetes`` Service. They are shuffled, to spread the nodes over
    them. Former ones are kept because they may be the only ones running when this machine returns from an outage.
    """

    def __init__(self, configured: Sequence[str], listed: Sequence[str] = (), former: Sequence[str] = ()) -> None:
        self._configured = list(configured)
        self.listed = list(listed)
        self.former = list(former)
        self._health: dict[str, Health] = {}

    @property
    def addresses(self) -> list[str]:
        return list(dict.fromkeys([*self._configured, *self.listed, *self.former]))

    @property
    def has_healthy(self) -> bool:
        return any(health.is_healthy for health in self._health.values())

    def update(self, listed: Iterable[str]) -> bool:
        """Replace the listed servers and return whether they have changed. An empty list is ignored."""
        current = set(listed)
        if not current or current == set(self.listed):
            return False
        added = sorted(current - set(self.listed))
        former = [address for address in (*self.listed, *self.former) if address not in current]
        self.listed = [address for address in self.listed if address in current] + random.sample(added, len(added))
        self.former = former[:FORMER_KEPT]
        return True

    def candidates(self) -> list[str]:
        """Return all addresses in the order to try for a new connection: healthy, unchecked, failing."""

        def rank(address: str) -> tuple[bool, bool]:
            health = self._health.get(address, Health())
            return not health.is_healthy, health.failing_since is not None

        return sorted(self.addresses, key=rank)

    def to_check(self) -> set[str]:
        """Return the servers that need health checks. Former ones do only while no other server is healthy."""
        current = {*self._configured, *self.listed}
        is_served = any(self._health.get(address, Health()).is_healthy for address in current)
        return current if is_served else set(self.addresses)

    def record(self, address: str, now: float, *, is_healthy: bool) -> bool:
        """Record a health check that ended at the monotonic time ``now``; return whether the outcome has changed."""
        before = self._health.get(address, Health())
        since = None if is_healthy else now if before.failing_since is None else before.failing_since
        self._health[address] = Health(is_healthy, since)
        return self._health[address] != before

    def forget(self, address: str) -> None:
        """Drop the health of a server that is no longer checked."""
        self._health.pop(address, None)

    def should_drain(self, address: str, now: float) -> bool:
        """Whether to close a server's connections: it keeps failing, and another one can take its clients."""
        since = self._health.get(address, Health()).failing_since
        return since is not None and now - since >= DRAIN_SECONDS and self.has_healthy


def addresses_in(endpoint_slices: Iterable[JSONObject]) -> set[str]:
    """Return the ``HOST:PORT`` of each ready endpoint with an IP address."""
    found = set()
    for endpoint_slice in endpoint_slices:
        ports = [port["port"] for port in endpoint_slice.get("ports") or () if port.get("port")]
        for endpoint in endpoint_slice.get("endpoints") or ():
            if (endpoint.get("conditions") or {}).get("ready") is not False:
                with suppress(ValueError):  # an FQDN slice
                    found |= {join_host_port(str(ip_address(endpoint["addresses"][0])), port) for port in ports}
    return found

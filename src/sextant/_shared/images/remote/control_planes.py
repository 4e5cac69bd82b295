"""Finding an image in the registries on the control planes' loopback, which a node reaches through the API servers."""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from email.utils import mktime_tz, parsedate_tz
from typing import Final

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.images.errors import CodedError, NotFoundError
from sextant._shared.images.oci.manifest import ACCEPT
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.hosts import PULL, RESOLVE, RegistryHost, default_host
from sextant._shared.images.remote.resolver import Registry
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.tls import ClientTLS

ROUTE_PREFIX: Final = "/registry/"
"""The API server's path that is followed by a registry's port and by ``/v2``."""
LOGIN_HEADER: Final = "x-registry-authorization"
"""Carries a pod's login for the registry, since the API server would take ``Authorization`` as meant for itself."""
_DIAL_SECONDS: Final = 10.0


@dataclass(slots=True)
class ImageLocations:
    """The hosts that have an image, the best first, and the reason why each other API server did not offer it."""

    hosts: list[RegistryHost] = field(default_factory=list)
    misses: dict[str, str] = field(default_factory=dict)


def loopback_port(reference: Reference) -> str:
    """Return the port of an image that is named ``127.0.0.1:PORT/...`` or ``localhost:PORT/...``, else ""."""
    name, _, port = reference.host.lower().partition(":")
    return port if name in ("127.0.0.1", "localhost") else ""


@dataclass(frozen=True, slots=True)
class ControlPlanes:
    """A cluster's API servers, each as ``HOST:PORT``, and the identity with which a node calls them."""

    addresses: Sequence[str]
    tls: ClientTLS
    grace_seconds: float = 3.0
    """How long the others may still take to answer once one has the image."""
    own_ports: Collection[int] = ()
    """The ports that this machine itself offers to the cluster, as a control plane."""

    async def locate(self, reference: Reference, login: Credentials, clock: Clock) -> ImageLocations:
        """Ask all servers at once for an image with a ``loopback_port``.

        The one where its tag was pushed last comes first; ``addresses`` breaks ties. None is asked if a registry
        of this machine that is not the cluster's has the image.
        """
        if int(loopback_port(reference)) not in self.own_ports and await _is_local(reference, login, clock):
            return ImageLocations()
        hosts = [self._host(address, reference, login) for address in self.addresses]
        pushed: dict[str, int] = {}
        misses: dict[str, str] = {}

        async def ask(host: RegistryHost) -> None:
            try:
                pushed[host.host] = await _push_time(host, reference, Credentials(), clock)
            except NotFoundError:
                misses[host.host] = "not found"
            except (CodedError, TransportError) as problem:
                misses[host.host] = str(problem)

        async with asyncio.TaskGroup() as group:
            pending = {group.create_task(ask(host), name=f"ask {host.host}") for host in hosts}
            while pending and not pushed:
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            if pending:
                with suppress(TimeoutError):
                    async with timeout(clock, self.grace_seconds):
                        await asyncio.wait(pending)
            for task in pending:
                task.cancel()
        holders = (host for host in hosts if host.host in pushed)
        return ImageLocations(sorted(holders, key=lambda host: -pushed[host.host]), misses)

    def _host(self, address: str, reference: Reference, login: Credentials) -> RegistryHost:
        return RegistryHost(
            address,
            path=f"{ROUTE_PREFIX}{loopback_port(reference)}/v2",
            capabilities=frozenset({PULL, RESOLVE}),
            header=((LOGIN_HEADER, login.basic),) if login.basic else (),
            dial_seconds=_DIAL_SECONDS,
            tls=self.tls,
            is_direct=True,
        )


async def _is_local(reference: Reference, login: Credentials, clock: Clock) -> bool:
    try:
        await _push_time(default_host(reference.host, plain_http=True), reference, login, clock)
    except CodedError, TransportError:  # the pull reports it, unless a control plane has the image
        return False
    return True


async def _push_time(host: RegistryHost, reference: Reference, login: Credentials, clock: Clock) -> int:
    """Return the Unix time at which an image's tag was pushed to ``host``; 0 if it does not say."""
    registry = Registry(reference.host, login, clock, plain_http=False, server=host, is_last=False)
    try:
        path = f"/{reference.path}/manifests/{reference.target}"
        answer = await registry.fetch("HEAD", reference, path, [("accept", ACCEPT)])
    finally:
        await registry.close()
    date = parsedate_tz(answer.headers.get("last-modified"))
    return mktime_tz(date) if date else 0

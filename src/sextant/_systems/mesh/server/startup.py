"""The steps of a start that the control plane and its stand-by share."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.storage import load_authority, store_renewed
from sextant._systems.mesh.server.config import MeshConfig

RELOAD_SECONDS: Final = 10.0
_PLAIN_XDS_ADDRESS: Final = "127.0.0.1:15010"

logger = logging.getLogger("sextant.mesh")


class Listeners(NamedTuple):
    """The control plane's listeners by purpose, still without TLS."""

    grpc: list[TCPListener]
    secure_grpc: list[TCPListener]
    https: list[TCPListener]
    http: list[TCPListener]


class Handover(NamedTuple):
    """What the stand-by passes on: its bound listeners, and the CA that the registered webhooks trust."""

    listeners: Listeners
    authority: Authority
    run_as_leader: Callable[[Callable[[], Awaitable[None]]], None]
    """Gives work to the stand-by's candidacy, so that loading causes no election."""


def configured_listeners(config: MeshConfig) -> Listeners:
    def at(*addresses: str) -> list[TCPListener]:
        return [listener_at(address) for address in dict.fromkeys(addresses) if address]

    secure = at(config.secure_grpc_address)
    if config.bridge_address:
        secure.append(TCPListener(config.bridge_address, listener_at(config.secure_grpc_address).port, free_bind=True))
    http = at(config.monitoring_address, config.http_address)
    plain = config.grpc_address
    if plain is None:
        plain = "" if config.bridge_address else _PLAIN_XDS_ADDRESS  # a cluster's own proxies use TLS
    return Listeners(at(plain), secure, at(config.https_address), http)


def webhook_url(config: MeshConfig) -> str:
    local = f"https://127.0.0.1:{listener_at(config.https_address).port}" if config.bridge_address else ""
    return config.webhook_url.rstrip("/") or local


async def current_authority(fresh: Authority, config: MeshConfig, client: RestClient | None, clock: Clock) -> Authority:
    """Load the CA, which is ``fresh`` if there is none yet, and extend its root if that nears its end."""
    authority = await load_authority(fresh, config.directory, client, config.namespace)
    if renewed := authority.renewed(clock.now()):
        await store_renewed(renewed, config.directory, client, config.namespace)
        logger.warning("the mesh's root certificate neared its end and was extended, with the same key")
        authority = renewed
    authority.check_current(clock.now())
    return authority


async def persistently[T](clock: Clock, work: Callable[[], Awaitable[T]]) -> T:
    """Retry ``work`` while the API server is unavailable or overloaded. Rejections are raised."""
    backoff = Backoff(initial=0.2, maximum=10)
    while True:
        try:
            return await work()
        except (StatusError, TransportError, TimeoutError) as error:
            if isinstance(error, StatusError) and error.code in (400, 401, 403, 422):
                raise
            logger.warning("waiting for the API server: %s", error)
            await clock.sleep(backoff.next())


async def closing(client: RestClient) -> None:
    """Close a client when the tasks are cancelled. Closing it in ``stop`` would make its running watches log errors."""
    try:
        await asyncio.Event().wait()
    finally:
        await client.close()


def listener_at(address: str) -> TCPListener:
    host, colon, port = address.rpartition(":")
    if not (colon and port.isdecimal() and int(port) <= 65535):
        raise ConfigError(f"address {address!r} is not HOST:PORT")
    return TCPListener(host.strip("[]"), int(port))

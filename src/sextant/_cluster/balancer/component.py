"""The API balancer: relays connections to the first healthy API server, and learns the servers from the cluster.

The connections of a server that stops answering are closed, so that their clients reconnect to another; a partition
would otherwise leave them hanging for minutes. Upstream counterpart: the load balancer in k3s's agent.
"""

import asyncio
import logging
import os
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from sextant._cluster.balancer.relay import Relay
from sextant._cluster.balancer.servers import ServerList, addresses_in
from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, KubeconfigError, load_file
from sextant._shared.kube.client.resources import ENDPOINTSLICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import Route, is_loopback, proxy_for

CHECK_INTERVAL_SECONDS = 1.0
CHECK_TIMEOUT_SECONDS = 2.0
DIAL_SECONDS = 2.0
_USER_AGENT = "sextant-api-balancer"
_KUBERNETES_SERVICE = Selection(labels="kubernetes.io/service-name=kubernetes")

logger = logging.getLogger("sextant.balancer")


class BalancerConfig(msgspec.Struct, frozen=True):
    """Settings of the API balancer."""

    kubeconfig: Annotated[
        str, Meta(description="A kubeconfig whose server is a loopback address. The balancer listens there.")
    ] = ""
    server: Annotated[
        tuple[str, ...], Meta(description="HOST:PORT of an API server, preferred to those it learns; repeatable.")
    ] = ()
    state_file: Annotated[str, Meta(description="The file that keeps the learned servers across restarts.")] = ""
    direct: Annotated[bool, Meta(description="Reach the servers directly, whatever HTTPS_PROXY says.")] = False


class SavedServers(msgspec.Struct, frozen=True):
    """The content of the state file; see docs/format/machines.md."""

    version: Literal[1]
    listed: list[str]
    former: list[str]


@dataclass(frozen=True, slots=True)
class _Connection:
    client: Relay
    server: Relay

    def abort(self) -> None:
        self.client.abort()
        self.server.abort()


class ApiBalancer:
    """A TCP load balancer for a cluster's API servers, at the address that a kubeconfig names."""

    def __init__(self, config: BalancerConfig) -> None:
        if not config.kubeconfig:
            raise ConfigError("the API balancer needs --kubeconfig")
        self._config = config
        self._listen = Origin.parse(self._access().server)
        if not is_loopback(self._listen.host) or not self._listen.is_tls:
            raise ConfigError(
                f"the server in {config.kubeconfig} is {self._listen}: want the loopback address at which to listen, "
                "such as https://127.0.0.1:6444"
            )
        saved = load_servers(config.state_file)
        self._servers = ServerList([_checked(address) for address in config.server], saved.listed, saved.former)
        if not self._servers.addresses:
            raise ConfigError("the API balancer knows no API server: name one with --server HOST:PORT")
        self._connections: dict[str, set[_Connection]] = {}
        self._checked: set[str] = set()
        self._listener: asyncio.Server | None = None
        self._client: RestClient | None = None
        self._host: Host

    async def start(self, host: Host) -> None:
        self._host = host
        self._listener = await asyncio.get_running_loop().create_server(
            lambda: Relay(lambda client: host.spawn(self._serve(client), name="connection")),
            self._listen.host,
            self._listen.port,
            backlog=1024,
        )
        self._client = connect(self._access(), user_agent=_USER_AGENT, clock=host.clock)
        slices = SharedInformer(self._client, ENDPOINTSLICES, namespace="default", selection=_KUBERNETES_SERVICE)

        def learn(*_: Any) -> None:
            self._learn(addresses_in(slices.lister.list()))

        slices.add_handler(EventHandler(learn, learn, learn))
        host.spawn(self._start_checks(), name="health checks")
        host.spawn(slices.run(), name="endpoints")

    async def stop(self) -> None:
        if self._listener is not None:
            self._listener.close()
        if self._client is not None:
            await self._client.close()

    def _access(self) -> ClientConfig:
        return load_file(Path(self._config.kubeconfig)).client_config()

    def _learn(self, addresses: set[str]) -> None:
        if not self._servers.update(addresses):
            return
        logger.info("the cluster's API servers are %s", ", ".join(sorted(addresses)))
        if self._config.state_file:
            saved = SavedServers(1, self._servers.listed, self._servers.former)
            try:
                write_atomic(Path(self._config.state_file), msgspec.json.encode(saved))
            except OSError as error:
                logger.warning("the list of API servers will not outlast a restart: %s", error)

    async def _serve(self, client: Relay) -> None:
        """Relay a client's connection to the first server that accepts it, until both sides have closed."""
        try:
            for address in self._servers.candidates():
                if client.closed.is_set():
                    return
                try:
                    async with timeout(self._host.clock, DIAL_SECONDS):
                        server = await _route(address, is_direct=self._config.direct).dial(None, None, Relay)
                except (OSError, TimeoutError) as error:
                    self._record(address, one_sentence(error))
                else:
                    await self._relay(address, _Connection(client, server))
                    return
        finally:
            client.abort()

    async def _relay(self, address: str, connection: _Connection) -> None:
        self._connections.setdefault(address, set()).add(connection)
        try:
            connection.client.pair(connection.server)
            await connection.client.closed.wait()
            await connection.server.closed.wait()
        finally:
            connection.abort()
            self._connections[address].discard(connection)
            if not self._connections[address]:
                del self._connections[address]

    def _to_check(self) -> set[str]:
        return self._servers.to_check() | self._connections.keys()

    async def _start_checks(self) -> None:
        async for attempt in every(
            CHECK_INTERVAL_SECONDS, "start of health checks", self._host.clock, logger, first_after=0
        ):
            with attempt:
                for address in self._to_check() - self._checked:
                    self._checked.add(address)
                    self._host.spawn(self._check(address), name=f"health of {address}")

    async def _check(self, address: str) -> None:
        """Check a server's /readyz for as long as the server is of interest."""
        while address in self._to_check():
            try:
                await self._check_until_failure(address)
            except (StatusError, TransportError, TimeoutError, KubeconfigError, OSError) as error:
                self._record(address, one_sentence(error))
                if not isinstance(error, TimeoutError):  # which has waited already
                    await self._host.clock.sleep(CHECK_INTERVAL_SECONDS)
        self._checked.discard(address)
        self._servers.forget(address)

    async def _check_until_failure(self, address: str) -> None:
        """Repeat the check on one connection. It verifies the certificate for the name that the clients will use."""
        access, clock = self._access(), self._host.clock  # read anew, for renewed certificates
        direct = replace(access, server=f"https://{address}", server_name=access.server_name or self._listen.host)
        client = connect(direct, user_agent=_USER_AGENT, clock=clock, is_direct=self._config.direct)
        try:
            while address in self._to_check():
                await client.request("GET", "/readyz", timeout_seconds=CHECK_TIMEOUT_SECONDS)
                self._record(address, "")
                await clock.sleep(CHECK_INTERVAL_SECONDS)
        finally:
            await client.close()

    def _record(self, address: str, problem: str) -> None:
        """Record a server's health, with "" as the ``problem`` of a healthy one, and drain it if that is due."""
        now = self._host.clock.monotonic()
        if self._servers.record(address, now, is_healthy=not problem):
            level = logging.WARNING if problem else logging.INFO
            logger.log(level, "API server %s is %s", address, f"unhealthy: {problem}" if problem else "healthy")
        if address in self._connections and self._servers.should_drain(address, now):
            logger.warning("closing %d connections to %s", len(self._connections[address]), address)
            for connection in self._connections[address]:
                connection.abort()


def _route(address: str, *, is_direct: bool) -> Route:
    origin = Origin.parse(f"https://{address}")
    proxy = "" if is_direct else proxy_for(origin, os.environ)
    return Route.through(proxy, origin) if proxy else Route(origin)


def _checked(address: str) -> str:
    """Return ``HOST:PORT``, which may be given as an https URL."""
    plain = address.removeprefix("https://").removesuffix("/")
    host, _, port = plain.rpartition(":")
    if not host or "/" in host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise ConfigError(f"invalid --server {address!r}: want HOST:PORT")
    return plain


def load_servers(state_file: str) -> SavedServers:
    """Read the state file. A damaged one is only warned about, since the servers can be learned again."""
    if state_file and Path(state_file).exists():
        try:
            saved = msgspec.json.decode(Path(state_file).read_bytes(), type=SavedServers)
            return SavedServers(1, list(map(_checked, saved.listed)), list(map(_checked, saved.former)))
        except (msgspec.DecodeError, ConfigError) as error:
            logger.warning("%s is ignored: %s", state_file, error)
    return SavedServers(1, [], [])


def create(config: BalancerConfig, _: Deps) -> ApiBalancer:
    """Relay connections from a loopback port to a healthy API server of a cluster with several."""
    return ApiBalancer(config)


FACTORY: Factory[BalancerConfig, ApiBalancer] = Factory("system", "api-balancer", BalancerConfig, create)

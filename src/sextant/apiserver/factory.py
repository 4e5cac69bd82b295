"""Builds a complete API server on any storage engine."""

from dataclasses import dataclass, field
from functools import partial

from sextant.apiserver.assembly import ControlPlaneFeatures, FeaturesConfig
from sextant.apiserver.egress import publish_local_registry, record_exemptions
from sextant.apiserver.port_exemptions import record_port_exemptions
from sextant.apiserver.request.user import IN_PROCESS
from sextant.apiserver.server import ApiServer, ApiServerConfig, Extension
from sextant.foundation.clock import SystemClock
from sextant.foundation.component import Host
from sextant.foundation.registry import Deps, Factory
from sextant.store.engine import Engine
from sextant.wire.http.inprocess import InProcessTransport
from sextant.wire.http.messages import Peer, TLSIdentity


@dataclass(frozen=True, slots=True)
class ServerConfig:
    """Settings of the generic server and of the features installed into it."""

    core: ApiServerConfig = field(default_factory=ApiServerConfig)
    edges: FeaturesConfig = field(default_factory=FeaturesConfig)
    local_registry: str = ""
    """``HOST:PORT`` of the cluster's local image registry, if it has one."""


class CompleteApiServer:
    """The complete API server as a Component, with an in-process transport."""

    def __init__(self, config: ServerConfig, engine: Engine) -> None:
        self._edges = ControlPlaneFeatures(config.edges)
        extensions: list[Extension] = [
            self._edges,
            record_exemptions,
            record_port_exemptions,
            partial(publish_local_registry, config.local_registry),
        ]
        self.server = ApiServer(engine, config.core, SystemClock(), extensions=extensions)

    async def start(self, host: Host) -> None:
        await self.server.start(host)
        await self._edges.announce(self.server)

    async def stop(self) -> None:
        await self._edges.withdraw()
        await self.server.stop()
        await self._edges.close()

    def transport(self, user: str, groups: tuple[str, ...] = ()) -> InProcessTransport:
        """Return an in-process transport that authenticates as ``user``, trusted like a verified client certificate."""
        identity = TLSIdentity(common_name=user, organizations=groups)
        return InProcessTransport(self.server.handler, Peer(IN_PROCESS, is_tls=True, identity=identity))


def create(config: ServerConfig, deps: Deps) -> CompleteApiServer:
    return CompleteApiServer(config, deps["store"])


FACTORY: Factory[ServerConfig, CompleteApiServer] = Factory("system", "apiserver", ServerConfig, create, ("store",))

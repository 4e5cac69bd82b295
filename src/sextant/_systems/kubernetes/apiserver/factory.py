"""Builds a complete API server on any storage engine."""

import logging
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer, TLSIdentity
from sextant._systems.etcd.engine import Engine
from sextant._systems.kubernetes.apiserver.assembly import ControlPlaneFeatures, FeaturesConfig
from sextant._systems.kubernetes.apiserver.egress import publish_local_registry
from sextant._systems.kubernetes.apiserver.features import Feature
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig, Extension

if TYPE_CHECKING:
    from sextant._systems.kubernetes.apiserver.history.extension import History


@dataclass(frozen=True, slots=True)
class ServerConfig:
    """Settings of the generic server and of the features installed into it."""

    core: ApiServerConfig = field(default_factory=ApiServerConfig)
    edges: FeaturesConfig = field(default_factory=FeaturesConfig)
    local_registry: str = ""
    """``HOST:PORT`` of the cluster's local image registry, if it has one."""
    history: HistoryConfig | None = None
    """The settings of the change history; None keeps none."""


class CompleteApiServer:
    """The complete API server as a Component, with an in-process transport."""

    def __init__(self, config: ServerConfig, engine: Engine, clock: Clock | None = None) -> None:
        self.clock: Clock = clock or SystemClock()
        self._edges = ControlPlaneFeatures(config.edges)
        self._history: History | None = None
        extensions: list[Extension] = [self._edges]
        knows_registry = (
            config.local_registry or not config.core.shared_store
        )  # else another control plane may have one
        if Feature.BOOTSTRAP in self._edges.config.features and knows_registry:
            extensions.append(partial(publish_local_registry, config.local_registry))
        if Feature.HISTORY in self._edges.config.features:
            extensions.append(partial(self._add_history, config.history))
        self.server = ApiServer(engine, config.core, self.clock, extensions=extensions)

    async def start(self, host: Host) -> None:
        await self.server.start(host)
        await self._edges.announce(self.server)

    async def stop(self) -> None:
        await self._edges.withdraw()
        await self.server.stop()
        if self._history:
            await self._history.close()
        await self._edges.close()

    async def _add_history(self, config: HistoryConfig | None, server: ApiServer) -> None:
        if config and find_spec("_sqlite3"):
            history: History = import_module("sextant._systems.kubernetes.apiserver.history.extension").History(
                config, server
            )
            self._history = history
            await history(server)
        elif config:
            logging.getLogger("sextant.apiserver").warning("no history of changes is kept: this Python has no sqlite3")

    def transport(self, user: str, groups: tuple[str, ...] = ()) -> InProcessTransport:
        """Return an in-process transport that authenticates as ``user``, trusted like a verified client certificate."""
        identity = TLSIdentity(common_name=user, organizations=groups)
        return InProcessTransport(self.server.handler, Peer(IN_PROCESS, is_tls=True, identity=identity))


def create(config: ServerConfig, deps: Deps) -> CompleteApiServer:
    return CompleteApiServer(config, deps["store"])


FACTORY: Factory[ServerConfig, CompleteApiServer] = Factory("system", "apiserver", ServerConfig, create, ("store",))

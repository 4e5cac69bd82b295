"""The one builder of in-process clusters: those of tests, of envtest suites, and the copies of ``plan``.

It starts a store, fills it, starts an API server on it, and then the workers. They stop in the reverse order.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import Engine
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._tools.simulation.api_endpoints import publish_api_endpoints
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.ip_families import parse_families, with_families
from sextant._tools.simulation.settling import monitoring_tasks
from sextant._tools.simulation.time_control import TimeControl

if TYPE_CHECKING:
    from sextant._tools.simulation.cert_manager import component as cert_manager
else:
    cert_manager = DeferredModule("sextant._tools.simulation.cert_manager.component")


@dataclass(frozen=True, slots=True)
class Blueprint:
    """The parts of a cluster. ``server`` has its features and its dialer. Without ``workers`` it runs alone."""

    store: Path
    server: ServerConfig
    workers: Callable[[CompleteApiServer], TimeControl] | None = None
    store_options: EngineOptions | None = None
    store_logger: str = "simulation.store"
    fill_store: Callable[[Engine], Awaitable[None]] | None = None
    before_serving: Callable[[ApiServer], None] | None = None
    before_working: Callable[[CompleteApiServer, TimeControl], Awaitable[None]] | None = None
    ip_families: Sequence[str] = ()
    """Those of Services, nodes and pods, the primary one first. By default, those of ``server``'s Service ranges."""
    api_endpoints: bool = False
    cert_manager_ca: bytes | None = None
    """If set, the stand-in for cert-manager runs beside ``workers``, and injects this as the API server's CA."""


async def build_cluster(
    stack: AsyncExitStack, blueprint: Blueprint, clock: SimulationClock
) -> tuple[CompleteApiServer, TimeControl | None]:
    """Start a cluster that runs until ``stack`` is closed."""
    stack.enter_context(monitoring_tasks())  # from here, so that settling covers the API server's tasks
    engine = local_engine(blueprint.store, SystemClock(), blueprint.store_options, FileOptions(Durability.RELAXED))
    await stack.enter_async_context(running({blueprint.store_logger: engine}))
    if blueprint.fill_store:
        await blueprint.fill_store(engine)
    api = CompleteApiServer(_with_ip_families(blueprint.server, blueprint.ip_families), engine, clock.wall)
    if blueprint.before_serving:
        blueprint.before_serving(api.server)
    if blueprint.cert_manager_ca is not None:
        cert_manager.prepare_server(api)
    await stack.enter_async_context(running({"apiserver": api}))
    if blueprint.api_endpoints:
        await publish_api_endpoints(api.server)
    if blueprint.workers is None:
        return api, None
    workers = blueprint.workers(api)
    if blueprint.before_working:
        await blueprint.before_working(api, workers)
    await stack.enter_async_context(running({"workers": workers}, clock=clock.wall))
    if blueprint.cert_manager_ca is not None:
        stand_in = cert_manager.CertManager(workers.endpoint, blueprint.cert_manager_ca)
        await stack.enter_async_context(running({"cert-manager": stand_in}, clock=clock.wall))
    return api, workers


def _with_ip_families(server: ServerConfig, families: Sequence[str]) -> ServerConfig:
    if not families:
        return server
    ranges = with_families(server.core.service_ranges, parse_families(families))
    return replace(server, core=replace(server.core, service_ranges=ranges))

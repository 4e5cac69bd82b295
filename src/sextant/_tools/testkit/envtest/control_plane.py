"""A simulated cluster around an API server that envtest has configured."""

import asyncio
import os
import signal
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.platform import signals
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.health import Health
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._tools.simulation.builder import Blueprint, build_cluster
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.cluster import ADMIN, MASTERS, ClusterOptions, audit_config
from sextant._tools.simulation.time_control import TimeControl
from sextant._tools.testkit.cluster_logs import cluster_logs
from sextant._tools.testkit.cluster_options import cluster_options
from sextant._tools.testkit.control import control_endpoint
from sextant._tools.testkit.envtest.assets import read_settings, record_warning
from sextant._tools.testkit.envtest.interference import Interference
from sextant._tools.testkit.manifests import apply_manifests
from sextant._tools.testkit.options import SessionOptions

if TYPE_CHECKING:
    from sextant._systems.kubernetes.controllers import context as controller_context
    from sextant._systems.kubernetes.scheduler.config import settings as scheduler_settings
    from sextant._tools.simulation import workers as simulated_workers
else:  # an API server alone loads none of these
    controller_context = DeferredModule("sextant._systems.kubernetes.controllers.context")
    scheduler_settings = DeferredModule("sextant._systems.kubernetes.scheduler.config.settings")
    simulated_workers = DeferredModule("sextant._tools.simulation.workers")

if sys.platform == "win32":
    from sextant._tools.testkit.envtest.stand_in import following_launcher, is_abandoned

_POLL_SECONDS = 0.5


async def serve(directory: Path, config: ServerConfig, etcd: str, summary: Path) -> int:
    """Run until SIGTERM and then write the cluster's ``summary``, or until the session's ``directory`` is gone."""
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signals.add_handler(number, stop.set)
    options, reports = read_settings(directory)
    report = reports / f"{Path.cwd().name}-{_listener(config).port}" if reports else None
    interference = Interference()
    with cluster_logs(report) as audit_log:
        if audit_log and config.edges.audit is None:
            config = replace(config, edges=replace(config.edges, audit=audit_config(audit_log)))
        async with _cluster(directory, config, etcd, options, interference, stop) as client:
            while not stop.is_set():
                if not summary.exists():  # noqa: ASYNC240 - one stat
                    return exit_codes.FAILURE
                with suppress(TimeoutError):
                    await asyncio.wait_for(stop.wait(), _POLL_SECONDS)
            summarize = import_module("sextant._tools.testkit.report").summarize  # not needed to start
            text = await summarize(client, report, is_api_only=options.api_only)
            if writers := interference.summary(is_api_only=options.api_only):
                text += f"\n\n{writers}"
            await asyncio.to_thread(summary.write_text, f"The cluster of {str(Path.cwd())!r}:\n{text}", "utf-8")
    return exit_codes.OK


@asynccontextmanager
async def _cluster(
    directory: Path,
    config: ServerConfig,
    etcd: str,
    options: SessionOptions,
    interference: Interference,
    stop: asyncio.Event,
) -> AsyncIterator[RestClient]:
    """Run the cluster. ``/healthz``, which envtest polls, fails until the nodes and the manifests are there."""
    clock = SimulationClock()
    listener = _listener(config)
    is_ready = False
    wanted, features = cluster_options(options), config.edges
    if wanted.nodes or not options.api_only:
        features = replace(features, authorizers=features.authorizers | {"Node"})  # envtest asks for RBAC alone

    def unready_reason() -> str | None:
        if sys.platform == "win32" and is_abandoned():  # envtest may already be polling for our successor
            stop.set()
        if stop.is_set():  # after a slow start, envtest signals this server and polls the same port for its successor
            return "stopping"
        return None if is_ready else "starting"

    def before_serving(server: ApiServer) -> None:
        server.routes.paths["/healthz"] = Health("/healthz", {"ping": lambda: None, "simulation": unready_reason})
        if wanted.has_workers:
            interference.install(server)

    async with AsyncExitStack() as stack:
        suite = 0
        if sys.platform == "win32":
            suite = await stack.enter_async_context(following_launcher(stop, directory / f"{listener.port}.lock"))
        nodes = Path(tempfile.mkdtemp(prefix="nodes-", dir=directory))
        stack.callback(remove_tree, nodes, ignore_errors=True)
        blueprint = Blueprint(
            _data_directory(directory, etcd) / "store",
            ServerConfig(replace(config.core, shared_store=False), features),
            partial(_workers, config, wanted, clock, nodes),
            ip_families=options.ip_families,
            api_endpoints=True,
            store_logger="store",
            before_serving=before_serving,
            cert_manager_ca=_serving_certificate(listener) if options.cert_manager else None,
        )
        api, workers = await build_cluster(stack, blueprint, clock)
        assert workers is not None
        client = RestClient(api.transport(ADMIN, MASTERS), clock=clock.wall)
        await apply_manifests(client, options.manifests, warn=partial(record_warning, directory))
        host = f"[{listener.host}]" if ":" in listener.host else listener.host
        server = f"https://{host}:{listener.port}"
        await stack.enter_async_context(control_endpoint(workers, server, directory / "control", parent=suite))
        is_ready = True
        yield client


def _data_directory(directory: Path, etcd: str) -> Path:
    """Return the directory that our etcd at this URL lends, or one in the session's for another etcd."""
    own = directory / "stores" / str(urlsplit(etcd).port)
    note = own.with_suffix(".path")
    return Path(os.fsdecode(note.read_bytes())) if note.exists() else own


def _workers(
    config: ServerConfig, options: ClusterOptions, clock: SimulationClock, directory: Path, api: CompleteApiServer
) -> TimeControl:
    if not options.has_workers:
        return TimeControl(api, clock)
    return simulated_workers.Workers(
        api,
        clock,
        directory,
        controllers=_controllers(config, options.controllers) if options.controllers else None,
        scheduler=scheduler_settings.SchedulerConfig() if options.scheduler else None,
        nodes=options.nodes,
        pod_rules=options.pod_rules,
        ignore_other_nodes=True,
        system_pods=options.system_pods,
    )


def _controllers(config: ServerConfig, names: tuple[str, ...]) -> controller_context.ControllersConfig:
    """Leave out what envtest suites do not expect: writes to their own Nodes, and a ConfigMap that no pod mounts."""
    names = (*names, "-ttl-controller", "-node-ipam-controller")
    tls = _listener(config).tls
    if tls is None or "ServiceAccount" in config.edges.admission.disabled:
        return controller_context.ControllersConfig(names)
    # envtest keeps its CA to itself. The serving certificate will do for pods, but not for a ClusterTrustBundle.
    names = (*names, "-kube-apiserver-serving-clustertrustbundle-publisher-controller")
    return controller_context.ControllersConfig(names, root_ca=Path(tls.cert_file).read_text())


def _serving_certificate(listener: TCPListener) -> bytes:
    """Return what stands in for the API server's CA, which envtest keeps to itself."""
    return Path(listener.tls.cert_file).read_bytes() if listener.tls else b""


def _listener(config: ServerConfig) -> TCPListener:
    (listener,) = config.core.listeners
    assert isinstance(listener, TCPListener), "kube-apiserver's flags give one TCP listener"
    return listener

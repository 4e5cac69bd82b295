"""The inference server component: starts its listeners, model sources and video sources."""

import os
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Any

from sextant._cluster.addons.inference.catalogue import Catalogue
from sextant._cluster.addons.inference.config import InferenceConfig, Source
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.kserve.controller import InferenceServiceController
from sextant._cluster.addons.inference.page import Page
from sextant._cluster.addons.inference.pods import SERVICE_NAME, SERVICE_NAMESPACE, bind_for_pods
from sextant._cluster.addons.inference.protocol.calls import Calls
from sextant._cluster.addons.inference.protocol.grpc import services
from sextant._cluster.addons.inference.protocol.http import HttpProtocol
from sextant._cluster.addons.inference.repository import Repository
from sextant._cluster.addons.inference.session import Backend, check_providers
from sextant._cluster.addons.inference.sources import frame_type, keep_source_running
from sextant._cluster.addons.inference.stage import load_stage
from sextant._cluster.addons.inference.stats import SourceStats
from sextant._cluster.addons.inference.workers import WorkerPool
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.host_guard import HostGuard
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS


class InferenceServer:
    """The inference server.

    It listens once its models are warmed up, and drains requests on stop. Both ports serve both HTTP and gRPC.
    """

    catalogue: Catalogue
    url: str

    def __init__(self, config: InferenceConfig) -> None:
        self.sources = [SourceStats(name) for name in _source_names(config.sources)]
        self._config = config
        self._backend = Backend(
            config.execution_provider, config.provider_options, config.default_max_batch_size, config.triton_shapes
        )
        self._closing = AsyncExitStack()

    async def start(self, host: Host) -> None:
        config = self._config
        if not config.model_repository and not config.kubeconfig:
            raise InferenceError("nothing to serve: give --model-repository or --kubeconfig")
        check_providers([*config.execution_provider, *config.provider_options])  # which also imports the library
        async with AsyncExitStack() as closing:
            runners = WorkerPool(config.runners or os.cpu_count() or 1, config.max_queue, host.clock)
            closing.push_async_callback(runners.close)
            self.catalogue = Catalogue(runners, host.clock)
            repository = await self._open_repository(host)
            calls = Calls(self.catalogue, repository, config.model_control_mode == "explicit")
            pod_url = await self._listen(host, calls, closing)
            if config.kubeconfig:
                client = connect(load_file(Path(config.kubeconfig)).client_config(), user_agent="sextant-inference")
                closing.push_async_callback(client.close)
                services = InferenceServiceController(
                    client,
                    self.catalogue,
                    self.url,
                    config.image_policy,
                    config.volumes_directory,
                    backend=self._backend,
                    pod_url=pod_url,
                )
                await services.operator.start(host)
            await self._start_sources(host)
            self._closing = closing.pop_all()
        host.logger.info("serving models at %s", self.url)

    async def stop(self) -> None:
        await self._closing.aclose()

    async def _open_repository(self, host: Host) -> Repository:
        config = self._config
        repository = Repository(
            Path(config.model_repository) if config.model_repository else None,
            self.catalogue,
            config.canary,
            self._backend,
        )
        if config.model_control_mode != "explicit" or "*" in config.load_model:
            await repository.sync()
        if config.canary:
            repository.warn_of_unknown_canaries()
        for name in set(config.load_model) - {"*"}:
            try:
                await repository.load(name)
            except InferenceError:
                if name not in self.catalogue.rollouts:  # else an earlier version is served, and the log says why
                    raise

        async def poll() -> None:
            async for attempt in every(config.repository_poll_secs, "model repository poll", host.clock, host.logger):
                with attempt:
                    await repository.sync()

        if config.model_repository and config.model_control_mode == "poll":
            _keep_running(host, "model repository", poll)
        return repository

    async def _start_sources(self, host: Host) -> None:
        for source, stats in zip(self._config.sources, self.sources, strict=True):
            if not self._config.kubeconfig:  # then no model comes later, and a mistake is told at once
                frame_type(source, self.catalogue)
            module = await load_stage(source.wasm) if source.wasm else None
            _keep_running(
                host, f"source {stats.name}", partial(keep_source_running, source, self.catalogue, stats, module)
            )

    async def _listen(self, host: Host, calls: Calls, closing: AsyncExitStack) -> str:
        """Start the listeners, and return the URL at which pods reach them, if they can."""
        config, tls = self._config, None
        if config.tls_certificate:
            authority = config.tls_client_ca or None
            tls = ServerTLS(config.tls_certificate, config.tls_key, authority, requires_client_cert=bool(authority))
        listeners = [
            TCPListener(config.address, port, tls) for port in dict.fromkeys((config.http_port, config.grpc_port))
        ]
        server = await self._serve(host, calls, listeners, Page(self.catalogue, self.sources))
        closing.push_async_callback(server.stop)
        address = f"[{config.address}]" if ":" in config.address else config.address
        scheme, ports = "https" if tls else "http", [int(bound[1]) for bound in server.addresses]
        self.url = f"{scheme}://{address}:{ports[0]}"
        if not (config.pod_address and config.serve_pods):
            return ""
        interface = IPv4Interface(config.pod_address)
        if not {"0.0.0.0", "::", str(interface.ip)} & {bound[0] for bound in server.addresses}:  # noqa: S104 - compared only
            sockets = [closing.enter_context(await bind_for_pods(interface, port)) for port in ports]
            listeners = [TCPListener(str(interface.ip), tls=tls, sock=sock) for sock in sockets]
            for_pods = await self._serve(host, replace(calls, clients_may_load=False), listeners, None)
            closing.push_async_callback(for_pods.stop)
        return f"{scheme}://{SERVICE_NAME}.{SERVICE_NAMESPACE}.svc:{ports[0]}"

    async def _serve(self, host: Host, calls: Calls, listeners: list[TCPListener], page: Page | None) -> GrpcServer:
        protocol = HttpProtocol(calls, self._config.max_request_bytes)
        server = GrpcServer(
            services(calls, self._config.max_request_bytes),
            listeners,
            clock=host.clock,
            handler=lambda request: page(request) if page and not request.path.startswith("/v2") else protocol(request),
            guard=HostGuard(guards_writes_everywhere=True),
        )
        await server.start(host)
        return server


def _source_names(sources: Sequence[Source]) -> Iterator[str]:
    """Yield a distinct name for each source: the second of a name gets ``-2``, and so on."""
    seen: Counter[str] = Counter()
    for name in (source.name or source.model for source in sources):
        seen[name] += 1
        yield name if seen[name] == 1 else f"{name}-{seen[name]}"


def _keep_running(host: Host, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    host.spawn(guard(name, work, host.clock, Backoff(maximum=30.0), host.logger), name=name)

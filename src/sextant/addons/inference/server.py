"""The inference server component: starts its listeners, model sources and video sources."""

import os
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

from sextant.addons.inference.catalogue import Catalogue
from sextant.addons.inference.config import InferenceConfig
from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.kserve.controller import InferenceServiceController
from sextant.addons.inference.model import load_library
from sextant.addons.inference.page import Page
from sextant.addons.inference.protocol.calls import Calls
from sextant.addons.inference.protocol.grpc import services
from sextant.addons.inference.protocol.http import HttpProtocol
from sextant.addons.inference.repository import Repository
from sextant.addons.inference.sources import frame_type, run_source
from sextant.addons.inference.workers import WorkerPool
from sextant.client.endpoint import connect
from sextant.client.kubeconfig import load_file
from sextant.foundation.backoff import Backoff
from sextant.foundation.component import Host
from sextant.foundation.tasks import guard
from sextant.wire.grpc.server import GrpcServer
from sextant.wire.http.host_guard import HostGuard
from sextant.wire.http.server import TCPListener
from sextant.wire.tls import ServerTLS


class InferenceServer:
    """The inference server.

    It listens once its models are warmed up, and drains requests on stop. Both ports serve both HTTP and gRPC.
    """

    catalogue: Catalogue
    url: str

    def __init__(self, config: InferenceConfig) -> None:
        self._config = config
        self._closing = AsyncExitStack()

    async def start(self, host: Host) -> None:
        config = self._config
        if not config.model_repository and not config.kubeconfig:
            raise InferenceError("nothing to serve: give --model-repository or --kubeconfig")
        load_library()  # without it the server would be ready, and could serve nothing
        async with AsyncExitStack() as closing:
            runners = WorkerPool(config.runners or os.cpu_count() or 1, config.max_queue, host.clock)
            closing.push_async_callback(runners.close)
            self.catalogue = Catalogue(runners, host.clock)
            repository = await self._open_repository(host)
            server = await self._listen(
                host, Calls(self.catalogue, repository, config.model_control_mode == "explicit")
            )
            closing.push_async_callback(server.stop)
            if config.kubeconfig:
                client = connect(load_file(Path(config.kubeconfig)).client_config(), user_agent="sextant-inference")
                closing.push_async_callback(client.close)
                services = InferenceServiceController(
                    client, self.catalogue, self.url, config.image_policy, config.volumes_directory
                )
                await services.operator.start(host)
            for source in config.sources:
                if not config.kubeconfig:  # then no model comes later, and a mistake is told at once
                    frame_type(source, self.catalogue)
                _keep_running(host, f"source of {source.model}", partial(run_source, source, self.catalogue))
            self._closing = closing.pop_all()
        host.logger.info("serving models at %s", self.url)

    async def stop(self) -> None:
        await self._closing.aclose()

    async def _open_repository(self, host: Host) -> Repository:
        config = self._config
        repository = Repository(
            Path(config.model_repository) if config.model_repository else None, self.catalogue, config.canary
        )
        if config.model_control_mode != "explicit" or "*" in config.load_model:
            await repository.sync()
        for name in set(config.load_model) - {"*"}:
            await repository.load(name)

        async def poll() -> None:
            while True:
                await host.clock.sleep(config.repository_poll_secs)
                await repository.sync()

        if config.model_repository and config.model_control_mode == "poll":
            _keep_running(host, "model repository", poll)
        return repository

    async def _listen(self, host: Host, calls: Calls) -> GrpcServer:
        config, tls = self._config, None
        if config.tls_certificate:
            authority = config.tls_client_ca or None
            tls = ServerTLS(config.tls_certificate, config.tls_key, authority, requires_client_cert=bool(authority))
        protocol, page = HttpProtocol(calls, config.max_request_bytes), Page(self.catalogue)
        server = GrpcServer(
            services(calls, config.max_request_bytes),
            [TCPListener(config.address, port, tls) for port in dict.fromkeys((config.http_port, config.grpc_port))],
            clock=host.clock,
            handler=lambda request: protocol(request) if request.path.startswith("/v2") else page(request),
            guard=HostGuard(guards_writes_everywhere=True),
        )
        await server.start(host)
        address = f"[{config.address}]" if ":" in config.address else config.address
        self.url = f"{'https' if tls else 'http'}://{address}:{server.addresses[0][1]}"
        return server


def _keep_running(host: Host, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
    host.spawn(guard(name, work, host.clock, Backoff(maximum=30.0), host.logger), name=name)

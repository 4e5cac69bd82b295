"""A standalone scheduler, with its own API connection and secure port."""

from contextlib import AsyncExitStack
from dataclasses import dataclass

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_client_config
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.pages import StatusPages
from sextant._systems.kubernetes.extension.reviews import DelegatedReviews
from sextant._systems.kubernetes.extension.secure import SecureServer, SecureServingOptions
from sextant._systems.kubernetes.extension.serving import GroupHandler
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.server import Scheduler


@dataclass(frozen=True, slots=True)
class StandaloneConfig:
    connection: ClientConfig
    scheduler: SchedulerConfig
    listening: SecureServingOptions | None
    reviewer: ClientConfig
    """The API server connection used for delegated authentication and authorization on the secure port."""


class Standalone:
    def __init__(self, config: StandaloneConfig) -> None:
        self._config = config
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        config = self._config
        scheduler = Scheduler(self._connect(config.connection), config.scheduler)
        self._stack.push_async_callback(scheduler.stop)
        await scheduler.start(host)
        if config.listening is not None:
            await self._serve(scheduler, config.listening, host)

    async def stop(self) -> None:
        await self._stack.aclose()

    def _connect(self, connection: ClientConfig) -> RestClient:
        client = connect(connection, user_agent="kube-scheduler")
        self._stack.push_async_callback(client.close)
        return client

    async def _serve(self, scheduler: Scheduler, listening: SecureServingOptions, host: Host) -> None:
        client, pages = self._connect(self._config.reviewer), StatusPages(metrics=PROCESS.lines)
        handler = GroupHandler(scheduler.api, DelegatedReviews(client), host)
        for path in ("/healthz", "/livez", "/readyz", "/metrics"):
            handler.routes.paths[path] = lambda context: pages(context.request)
        server = SecureServer(handler, client, listening)
        self._stack.callback(handler.close)
        self._stack.push_async_callback(server.stop)
        await handler.start()
        await server.start(host)


def _by_kubeconfig() -> StandaloneConfig:
    connection = load_client_config()
    return StandaloneConfig(connection, SchedulerConfig(), None, connection)


FACTORY: Factory[StandaloneConfig, Standalone] = Factory(
    "system", "kube-scheduler", _by_kubeconfig, lambda config, _deps: Standalone(config)
)

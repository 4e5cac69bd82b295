"""A standalone controller manager, with its own API connection and secure port."""

from contextlib import AsyncExitStack
from dataclasses import dataclass

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_client_config
from sextant._shared.kube.client.leaderelection import LeaseSettings
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.pages import StatusPages
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.controllers.manager import COMPONENT_NAME, ClientAs, ControllerManager
from sextant._systems.kubernetes.controllers.program.credentials import ServiceAccountTransport
from sextant._systems.kubernetes.controllers.program.optional_apis import constructors
from sextant._systems.kubernetes.extension.secure import SecureServer, SecureServingOptions


@dataclass(frozen=True, slots=True)
class StandaloneConfig:
    connection: ClientConfig
    controllers: ControllersConfig
    reviewer: ClientConfig
    """The API server connection used for delegated authentication and authorization on the secure port."""
    lease: LeaseSettings | None = None
    listening: SecureServingOptions | None = None
    uses_service_accounts: bool = False


class Standalone:
    def __init__(self, config: StandaloneConfig) -> None:
        self._config = config
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        config, client = self._config, self._connect(self._config.connection)
        client_as = self._as_service_accounts(client) if config.uses_service_accounts else None
        manager = ControllerManager(
            client, config.controllers, client_as=client_as, lease=config.lease, constructors=constructors()
        )
        self._stack.push_async_callback(manager.stop)
        await manager.start(host)
        if config.listening is not None:
            pages = StatusPages(metrics=PROCESS.lines)
            server = SecureServer(
                lambda context: pages(context.request), self._connect(config.reviewer), config.listening
            )
            self._stack.push_async_callback(server.stop)
            await server.start(host)

    async def stop(self) -> None:
        await self._stack.aclose()

    def _connect(self, connection: ClientConfig) -> RestClient:
        client = connect(connection, user_agent=COMPONENT_NAME)
        self._stack.push_async_callback(client.close)
        return client

    def _as_service_accounts(self, issuer: RestClient) -> ClientAs:
        own = self._config.connection
        anonymous = ClientConfig(
            own.server, ca_data=own.ca_data, insecure=own.insecure, server_name=own.server_name, proxy_url=own.proxy_url
        )
        transport = self._connect(anonymous).transport
        return lambda account: RestClient(ServiceAccountTransport(transport, issuer, account), COMPONENT_NAME)


def _by_kubeconfig() -> StandaloneConfig:
    connection = load_client_config()
    return StandaloneConfig(connection, ControllersConfig(), connection)


FACTORY: Factory[StandaloneConfig, Standalone] = Factory(
    "system", "kube-controller-manager", _by_kubeconfig, lambda config, _deps: Standalone(config)
)

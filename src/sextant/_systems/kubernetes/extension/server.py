"""Runs an API group as a standalone extension API server, registered with the cluster's aggregation layer."""

from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.apiserver.health import Health
from sextant._systems.kubernetes.extension.admission import ClusterAdmission
from sextant._systems.kubernetes.extension.group import ApiGroup
from sextant._systems.kubernetes.extension.registration import Registration, service_name
from sextant._systems.kubernetes.extension.reviews import DelegatedReviews
from sextant._systems.kubernetes.extension.secure import SecureServer, SecureServingOptions
from sextant._systems.kubernetes.extension.serving import GroupHandler


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """Options of a standalone extension API server.

    With ``register``, it creates its own APIService and Service at startup and deletes them on shutdown.
    ``external_name`` is the host name at which the cluster's API server reaches it.
    """

    listening: SecureServingOptions = field(default_factory=SecureServingOptions)
    register: bool = True
    external_name: str = "localhost"
    namespace: str = "default"


class ExtensionServer:
    """A Component that serves an API group as an aggregated API server.

    ``client`` needs the roles system:auth-delegator and extension-apiserver-authentication-reader. For writes, it must
    also read the admission webhooks and policies, and what they refer to.
    """

    def __init__(self, group: ApiGroup, client: RestClient, options: ServerOptions | None = None) -> None:
        self.port = 0
        self._group = group
        self._client = client
        self._options = options or ServerOptions()
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        options = self._options
        reviews = DelegatedReviews(self._client)
        admission = ClusterAdmission(self._client, reviews)
        self._stack.push_async_callback(admission.close)
        handler = GroupHandler(self._group, reviews, host, admission.chain)
        handler.routes.paths |= {path: Health(path, {}) for path in ("/healthz", "/livez", "/readyz")}
        names = (*options.listening.names, f"{service_name(self._group)}.{options.namespace}.svc")
        server = SecureServer(handler, self._client, replace(options.listening, names=names))
        self._stack.push_async_callback(server.stop)
        self._stack.callback(handler.close)
        await handler.start()
        await server.start(host)
        if not server.trusts_a_proxy:
            raise SextantError(
                "the cluster has no aggregation layer: its API server needs --requestheader-client-ca-file"
            )
        self.port = server.port
        if options.register:
            registration = Registration(
                self._group, self._client, options.namespace, options.external_name, self.port, server.authority
            )
            self._stack.push_async_callback(registration.stop)
            await registration.start(host)

    async def stop(self) -> None:
        await self._stack.aclose()

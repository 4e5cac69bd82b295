"""Runs an API group as a standalone extension API server, registered with the cluster's aggregation layer."""

import base64
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.apiserver.health import Health
from sextant._systems.kubernetes.extension.admission import ClusterAdmission
from sextant._systems.kubernetes.extension.group import ApiGroup
from sextant._systems.kubernetes.extension.reviews import DelegatedReviews
from sextant._systems.kubernetes.extension.secure import SecureServer, SecureServingOptions
from sextant._systems.kubernetes.extension.serving import GroupHandler

APISERVICES = ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)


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
        self._service = f"{group.version}-{group.name.replace('.', '-')}"[:63].rstrip("-")
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        options = self._options
        reviews = DelegatedReviews(self._client)
        admission = ClusterAdmission(self._client, reviews)
        self._stack.push_async_callback(admission.close)
        handler = GroupHandler(self._group, reviews, host, admission.chain)
        handler.routes.paths |= {path: Health(path, {}) for path in ("/healthz", "/livez", "/readyz")}
        names = (*options.listening.names, f"{self._service}.{options.namespace}.svc")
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
            await self._register(server.authority, host)

    async def stop(self) -> None:
        await self._stack.aclose()

    async def _register(self, authority: bytes, host: Host) -> None:
        group, service = self._group, {"namespace": self._options.namespace, "name": self._service}
        spec = {
            "group": group.name,
            "version": group.version,
            "groupPriorityMinimum": 1000,
            "versionPriority": 100,
            "service": {**service, "port": self.port},
            "caBundle": base64.b64encode(authority).decode(),
        }
        await self._keep(SERVICES, service, {"type": "ExternalName", "externalName": self._options.external_name}, host)
        await self._keep(APISERVICES, {"name": f"{group.version}.{group.name}"}, spec, host)

    async def _keep(self, kind: ResourceType, metadata: JSONObject, spec: JSONObject, host: Host) -> None:
        """Apply an object and delete it on shutdown, since an unavailable APIService blocks namespace deletion."""
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, "spec": spec}

        async def delete() -> None:
            try:
                await self._client.delete(kind, meta.name(obj), meta.namespace(obj))
            except (StatusError, TransportError, OSError) as error:
                host.logger.warning("%s %s could not be deleted: %s", kind.kind, meta.name(obj), error)

        await self._client.apply(kind, obj, field_manager="sextant-extension")
        self._stack.push_async_callback(delete)

"""Proxy to an APIService's server, authenticated by the front-proxy certificate, with the user in headers."""

import base64
from dataclasses import dataclass, replace
from urllib.parse import quote

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.wire.http.messages import ClientResponse, Reply, Response, Transport
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.urls import join_host_port
from sextant._systems.kubernetes.apiserver.pki.credentials import FrontProxy
from sextant._systems.kubernetes.apiserver.proxy.passthrough import UnreachableError, forward, forward_upgrade
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.user import UserInfo
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver, UnreachableServiceError

AGGREGATOR = UserInfo("system:kube-aggregator", groups=("system:masters",))
_CHECK_SECONDS = 5.0
_ENDPOINTS_KEPT = 32
_LIMITS = ClientLimits(connections=4096, response_bytes=32 << 20, connect_seconds=_CHECK_SECONDS)


@dataclass(frozen=True, slots=True)
class _Endpoint:
    url: str
    transport: Transport


class APIServiceProxy:
    """A proxy to the extension API server named in an APIService's ``spec``.

    While ``is_available`` is false, it responds 503 without trying to connect.
    """

    def __init__(self, spec: JSONObject, services: ServiceResolver, proxy: FrontProxy, clock: Clock) -> None:
        self.spec = spec
        self.is_available = False
        self._services = services
        self._proxy = proxy
        self._clock = clock
        self._endpoints: dict[str, _Endpoint] = {}

    async def handle(self, context: RequestContext) -> Reply:
        if not self.is_available:
            raise status.service_unavailable("service unavailable")
        request, info = context.request, context.info
        if any("/" in part or part in {".", ".."} for part in (info.namespace, *info.parts[:3])):
            # The backend would take the path apart in another way than authorization did.
            raise status.bad_request(f"a name in {request.path} contains '/', or is '.' or '..'")
        caller = (request.peer.address.rpartition(":")[0] or request.peer.address).strip("[]")
        request.headers.set("x-forwarded-for", ", ".join([*request.headers.get_all("x-forwarded-for"), caller]))
        for name in {name for name, _ in request.headers if self._proxy.is_identity_header(name)}:
            request.headers.remove(name)
        request.headers.set("audit-id", context.audit_id)
        identity = identity_headers(context.user)
        target = f"{request.path}?{request.raw_query}" if request.raw_query else request.path
        try:
            endpoint = await self._endpoint()
            if request.headers.get("upgrade"):
                return await forward_upgrade(context, endpoint, target, added=identity)
            reply = await forward(context, endpoint, target, added=identity, refuse_redirects=True)
        except (UnreachableServiceError, UnreachableError) as error:
            raise status.service_unavailable(f"error trying to reach service: {error}") from error
        assert isinstance(reply, Response)
        reply.headers = [(name, value) for name, value in reply.headers if name not in {"audit-id", "date"}]
        return reply

    async def get(self, path: str) -> ClientResponse:
        """Send a GET request with the aggregator's own identity.

        Raises:
            UnreachableServiceError: the service has no endpoint.
            TransportError: the endpoint does not answer; also TimeoutError and OSError.
            ValueError: the caBundle holds no certificates.

        """
        headers = [("accept", "application/json"), *identity_headers(AGGREGATOR)]
        endpoint = await self._endpoint()
        return await endpoint.transport.request("GET", path, headers=headers, timeout_seconds=_CHECK_SECONDS)

    async def close(self) -> None:
        self.is_available = False
        while self._endpoints:
            await self._endpoints.popitem()[1].transport.close()

    async def _endpoint(self) -> _Endpoint:
        service = self.spec["service"]
        address = await self._services.address(service["namespace"], service["name"], service.get("port") or 443)
        url = f"https://{join_host_port(*address)}"
        endpoint = self._endpoints[url] = self._endpoints.pop(url) if url in self._endpoints else self._connect(url)
        if len(self._endpoints) > _ENDPOINTS_KEPT:
            await self._endpoints.pop(next(iter(self._endpoints))).transport.close()
        return endpoint

    def _connect(self, url: str) -> _Endpoint:
        tls = replace(
            self._proxy.client,
            ca_data=base64.b64decode(self.spec.get("caBundle") or "") or None,
            insecure=bool(self.spec.get("insecureSkipTLSVerify")),
            server_name="{name}.{namespace}.svc".format_map(self.spec["service"]),
        )
        endpoints = self._services.endpoint_source(self.spec["service"], url)
        return _Endpoint(url, self._services.dialer.connect(url, tls, self._clock, _LIMITS, endpoints=endpoints))


def identity_headers(user: UserInfo) -> list[tuple[str, str]]:
    """Return the UTF-8 request headers that identify a user.

    Raises:
        StatusError: 400, a name cannot be sent in a header unchanged.

    """
    fields = [("x-remote-user", user.name), *(("x-remote-group", group) for group in user.groups)]
    if user.uid:
        fields.append(("x-remote-uid", user.uid))
    fields += [
        (f"x-remote-extra-{quote(key, safe='')}", value) for key, values in user.extra.items() for value in values
    ]
    for name, value in fields:
        if not value.isprintable() or value != value.strip():
            raise status.bad_request(f"{value!r} cannot be passed to an extension API server as {name}")
    return [(name, value.encode().decode("latin-1")) for name, value in fields]

"""An HTTPS server that delegates authentication and authorization to the cluster's API server."""

import tempfile
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

import orjson

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.kube.apimachinery.status import unauthorized
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import Request
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.authn.chain import bearer_token, with_authenticated_group
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.request.chain import HandlerChain
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler
from sextant._systems.kubernetes.apiserver.request.user import UserInfo
from sextant._systems.kubernetes.extension.reviews import DelegatedReviews

_RELOAD_SECONDS = 60.0
_PROXY_AUTHORITY = "requestheader-client-ca-file"


@dataclass(frozen=True, slots=True)
class SecureServingOptions:
    """Secure serving options. Without ``cert_file``, the server generates a certificate for loopback and ``names``."""

    address: str = "127.0.0.1"
    port: int = 0
    cert_file: str = ""
    key_file: str = ""
    names: tuple[str, ...] = ()


class SecureServer:
    """An HTTPS server Component that authenticates callers by front-proxy certificate or bearer token.

    ``handler`` receives authorized requests, and all requests for /healthz, /livez and /readyz.
    """

    def __init__(self, handler: ApiHandler, client: RestClient, listening: SecureServingOptions) -> None:
        self.port = 0
        self.authority = b""
        """The CA certificate with which clients verify the server."""
        self._client = client
        self._listening = listening
        self._reviews = DelegatedReviews(client)
        self._chain = HandlerChain(handler, authenticators=[self], authorizer=self._reviews, clock=client.clock)
        self._trust: dict[str, str] = {}
        self._stack = AsyncExitStack()

    async def start(self, host: Host) -> None:
        directory = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="sextant-extension-")))
        proxy_file = directory / "front-proxy-ca.crt"
        await self._read_trust(proxy_file)
        certificate, key = self._serving_pair(ClusterPKI(directory, host.clock))
        tls = ServerTLS(certificate, key, str(proxy_file) if self.trusts_a_proxy else None)
        # No Host guard: every request is authorized, and the API server passes its clients' Origin on.
        listener = TCPListener(self._listening.address, self._listening.port, tls, serves_every_user=True)
        server = HttpServer(self._chain, [listener], guard=None)
        self._stack.push_async_callback(server.stop)
        await server.start(host)
        self.port = int(server.addresses[0][1])
        host.spawn(self._follow_trust(proxy_file, host), name="front proxy's authority")
        host.report(Status.READY)

    async def stop(self) -> None:
        await self._stack.aclose()

    @property
    def trusts_a_proxy(self) -> bool:
        return bool(self._trust.get(_PROXY_AUTHORITY))

    async def authenticate(self, request: Request) -> UserInfo | None:
        # The handshake knows the front proxy's authority alone, so a certificate here is never a user's.
        identity, allowed = request.peer.identity, self._listed("allowed-names")
        if identity is not None:
            names = self._values(request, "username-headers")
            if not names or (allowed and identity.common_name not in allowed):
                raise unauthorized("Unauthorized")
            uid, groups = self._values(request, "uid-headers")[:1], self._values(request, "group-headers")
            return with_authenticated_group(UserInfo(names[0], "".join(uid), groups, self._extra(request)))
        token = bearer_token(request)
        if not token:
            return None
        answer = await self._reviews.authenticate_token(token, ())
        if answer is None:
            raise unauthorized("Unauthorized")
        return answer.user

    def _serving_pair(self, own: ClusterPKI) -> tuple[str, str]:
        given = self._listening
        if given.cert_file:
            self.authority = Path(given.cert_file).read_bytes()
            return given.cert_file, given.key_file
        pair, self.authority = own.server(given.names), own.ca_bundle()
        return str(pair.certificate), str(pair.key)

    def _listed(self, key: str) -> list[str]:
        return orjson.loads(self._trust.get(f"requestheader-{key}") or "[]") or []

    def _values(self, request: Request, key: str) -> tuple[str, ...]:
        return tuple(
            _text(value) for name in self._listed(key) for value in request.headers.get_all(name.lower()) if value
        )

    def _extra(self, request: Request) -> dict[str, tuple[str, ...]]:
        extra: dict[str, tuple[str, ...]] = {}
        for prefix in map(str.lower, self._listed("extra-headers-prefix")):
            for name, value in request.headers:
                if name.startswith(prefix):
                    key = unquote(name.removeprefix(prefix))
                    extra[key] = (*extra.get(key, ()), _text(value))
        return extra

    async def _read_trust(self, file: Path) -> None:
        found = await self._client.get(CONFIGMAPS, "extension-apiserver-authentication", "kube-system")
        trust = found.get("data") or {}
        if trust != self._trust:
            write_atomic(file, trust.get(_PROXY_AUTHORITY, ""))
            self._trust = trust

    async def _follow_trust(self, file: Path, host: Host) -> None:
        async for attempt in every(
            _RELOAD_SECONDS,
            "front proxy settings",
            host.clock,
            host.logger,
            complaint="the front proxy's settings could not be read again",
        ):
            with attempt:
                await self._read_trust(file)


def _text(header: str) -> str:
    return header.encode("latin-1").decode(errors="replace")

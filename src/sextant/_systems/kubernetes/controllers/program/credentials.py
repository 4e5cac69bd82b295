"""Per-controller credentials, as with kube-controller-manager's ``--use-service-account-credentials``."""

import asyncio
from collections.abc import Iterable

from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import SERVICEACCOUNTS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Headers, RawStream, Transport, WebSocket
from sextant._systems.kubernetes.controllers.factory import NAMESPACE

_TOKEN_SECONDS, _RENEW_AFTER_SECONDS = 3600, 2400


class ServiceAccountTransport:
    """A transport that authenticates requests with the token of a service account in kube-system.

    ``anonymous`` is the underlying transport, without credentials. ``issuer`` is the client that creates the account if
    necessary and requests its tokens. A rejected token is replaced.
    """

    def __init__(self, anonymous: Transport, issuer: RestClient, account: str) -> None:
        self._anonymous = anonymous
        self._issuer = issuer
        self._account = account
        self._token = ""
        self._renew_at = 0.0
        self._requesting = asyncio.Lock()

    async def request(
        self,
        method: str,
        target: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientResponse:
        signed = [*headers, await self._authorization()]
        reply = await self._anonymous.request(
            method, target, headers=signed, body=body, timeout_seconds=timeout_seconds
        )
        if reply.status == 401:
            self._token = ""
        return reply

    async def stream(
        self,
        method: str,
        target: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientStream:
        signed = [*headers, await self._authorization()]
        reply = await self._anonymous.stream(method, target, headers=signed, body=body, timeout_seconds=timeout_seconds)
        if reply.status == 401:
            self._token = ""
        return reply

    async def websocket(
        self, target: str, *, subprotocols: Iterable[str] = (), headers: Iterable[tuple[str, str]] = ()
    ) -> WebSocket:
        signed = [*headers, await self._authorization()]
        return await self._anonymous.websocket(target, subprotocols=subprotocols, headers=signed)

    async def upgrade(
        self, method: str, target: str, *, headers: Iterable[tuple[str, str]] = ()
    ) -> tuple[Headers, RawStream]:
        return await self._anonymous.upgrade(method, target, headers=[*headers, await self._authorization()])

    async def close(self) -> None:
        """Do nothing: the connections are shared with other accounts."""

    async def _authorization(self) -> tuple[str, str]:
        async with self._requesting:
            if not self._token or self._issuer.clock.monotonic() >= self._renew_at:
                self._token = await self._new_token()
                self._renew_at = self._issuer.clock.monotonic() + _RENEW_AFTER_SECONDS
            return "authorization", f"Bearer {self._token}"

    async def _new_token(self) -> str:
        with suppress_status("AlreadyExists"):
            await self._issuer.create(SERVICEACCOUNTS, {"metadata": {"name": self._account}}, NAMESPACE)
        wanted = {"spec": {"expirationSeconds": _TOKEN_SECONDS}}
        granted = await self._issuer.post_subresource(SERVICEACCOUNTS, self._account, "token", wanted, NAMESPACE)
        return str(granted["status"]["token"])

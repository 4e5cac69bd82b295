"""A transport that signs in through a credential plug-in, and again when the credential expires or is refused."""

import asyncio
import base64
import ssl
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.exec_plugin import Credential, ExecConfig, ExecPluginError, run_plugin
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.oidc_user import OIDCUser
from sextant._shared.wire.http.messages import (
    ClientResponse,
    ClientStream,
    Headers,
    RawStream,
    Transport,
    TransportError,
    UpgradeRefusedError,
    WebSocket,
)

if TYPE_CHECKING:
    from sextant._shared.kube.client import oidc
else:
    oidc = DeferredModule("sextant._shared.kube.client.oidc")

type Pairs = Iterable[tuple[str, str]]


class ExecTransport:
    """Adds a plug-in's credential to requests. After a 401 it runs the plug-in again, and repeats the request once.

    Concurrent requests share one run, which no request's timeout ends, since a person may be signing in.
    ``open_transport`` is called again for each new client certificate.
    """

    def __init__(
        self,
        plugin: ExecConfig | OIDCUser,
        config: ClientConfig,
        open_transport: Callable[[ClientConfig], Transport],
        clock: Clock,
    ) -> None:
        self._plugin, self._config, self._open, self._clock = plugin, config, open_transport, clock
        self._transports = [open_transport(config)]  # the last is current; the one before finishes its requests
        self._credential: Credential | None = None
        self._renewal: asyncio.Task[Credential] | None = None
        self._is_closed = False

    async def request(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientResponse:
        async def send(inner: Transport, fields: Pairs) -> ClientResponse:
            return await inner.request(method, target, headers=fields, body=body, timeout_seconds=timeout_seconds)

        fields, credential = list(headers), await self.sign_in()
        response = await self._send(send, fields, credential)
        if response.status != 401:
            return response
        return await self._send(send, fields, await self.sign_in(refused=credential))

    async def stream(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientStream:
        async def send(inner: Transport, fields: Pairs) -> ClientStream:
            return await inner.stream(method, target, headers=fields, body=body, timeout_seconds=timeout_seconds)

        fields, credential = list(headers), await self.sign_in()
        stream = await self._send(send, fields, credential)
        if stream.status != 401:
            return stream
        await stream.close()
        return await self._send(send, fields, await self.sign_in(refused=credential))

    async def websocket(self, target: str, *, subprotocols: Iterable[str] = (), headers: Pairs = ()) -> WebSocket:
        names = list(subprotocols)
        return await self._upgrade(
            lambda inner, fields: inner.websocket(target, subprotocols=names, headers=fields), headers
        )

    async def upgrade(self, method: str, target: str, *, headers: Pairs = ()) -> tuple[Headers, RawStream]:
        return await self._upgrade(lambda inner, fields: inner.upgrade(method, target, headers=fields), headers)

    async def close(self) -> None:
        self._is_closed = True
        if self._renewal is not None:
            self._renewal.cancel()
            await asyncio.wait([self._renewal])
        for transport in self._transports:
            await transport.close()

    async def sign_in(self, refused: Credential | None = None) -> Credential:
        """Return the current credential, after running the plug-in if it is missing, expired or ``refused``."""
        current = self._credential
        if current is not None and current is not refused and not current.has_expired(self._clock.now()):
            return current
        if not self._is_closed:
            if self._renewal is None or self._renewal.done():
                self._renewal = asyncio.create_task(self._renew())
            renewal = self._renewal
            await asyncio.wait([renewal])
            if not renewal.cancelled():
                return renewal.result()
        raise TransportError("the client is closed", sent=False)

    async def _upgrade[T](self, send: Callable[[Transport, Pairs], Awaitable[T]], headers: Pairs) -> T:
        fields, credential = list(headers), await self.sign_in()
        try:
            return await self._send(send, fields, credential)
        except UpgradeRefusedError as error:
            if error.response.status != 401:
                raise
        return await self._send(send, fields, await self.sign_in(refused=credential))

    async def _send[T](
        self, send: Callable[[Transport, Pairs], Awaitable[T]], headers: Pairs, credential: Credential
    ) -> T:
        bearer = [("authorization", f"Bearer {credential.token}")] if credential.token else []
        return await send(self._transports[-1], [*headers, *bearer])

    async def _renew(self) -> Credential:
        if isinstance(self._plugin, OIDCUser):
            self._credential = await oidc.id_token(self._plugin, self._clock)
            return self._credential
        credential = await run_plugin(self._plugin, self._cluster_info(self._plugin), self._clock)
        certificate = (credential.client_certificate_data or "").encode() or None
        if certificate != self._config.cert_data:
            config = replace(
                self._config, cert_data=certificate, key_data=(credential.client_key_data or "").encode(), source=None
            )
            try:
                self._transports.append(self._open(config))
            except ssl.SSLError as error:
                raise ExecPluginError(
                    self._plugin.command, f"printed an unusable certificate or key: {error}"
                ) from error
            self._config = config
        self._credential = credential
        if len(self._transports) > 2:
            await self._transports.pop(0).close()
        return credential

    def _cluster_info(self, plugin: ExecConfig) -> JSONObject:
        config = self._config
        fields = {
            "server": config.server,
            "tls-server-name": config.server_name,
            "insecure-skip-tls-verify": config.insecure,
            "certificate-authority-data": base64.b64encode(config.ca_data or b"").decode(),
            "proxy-url": config.proxy_url,
        }
        return {**{key: value for key, value in fields.items() if value}, "config": plugin.cluster_config}

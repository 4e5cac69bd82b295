"""The webhook HTTP client: posts a document as a ``clientConfig`` specifies and decodes the response."""

import base64
import binascii
import re
from collections import OrderedDict
from dataclasses import replace
from typing import Any, Final
from urllib.parse import urlsplit

import orjson

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Transport, TransportError
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.urls import join_host_port
from sextant._systems.kubernetes.apiserver.webhooks.credentials import NO_USER, User
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver, UnreachableServiceError

_CLIENTS_KEPT: Final = 256
_LONGEST_ANSWER: Final = 16 << 20
type _Key = tuple[str, str | None, str, User]


class CallError(SextantError):
    """A webhook call failed or returned an invalid response."""


class WebhookClient:
    """An HTTP client for webhooks, with pooled connections."""

    def __init__(self, services: ServiceResolver, clock: Clock) -> None:
        self._services = services
        self.clock = clock
        self._clients: OrderedDict[_Key, Transport] = OrderedDict()

    async def ask(self, config: JSONObject, document: JSONObject, seconds: int, user: User = NO_USER) -> JSONObject:
        """POST ``document`` to the webhook that the clientConfig ``config`` names, and return the decoded response.

        ``seconds`` is the timeout of the whole call, and ``user`` has the credentials to present.

        Raises:
            CallError: the call failed; the message is Kubernetes'.

        """
        shown = _shown_url(config, seconds)
        try:
            async with timeout(self.clock, seconds):
                status, body = await self._post(config, orjson.dumps(document), seconds, user)
        except TimeoutError:
            raise CallError(f'Post "{shown}": context deadline exceeded') from None
        except (UnreachableServiceError, TransportError, OSError, ValueError) as error:
            raise CallError(f'Post "{shown}": {error}') from error
        if not 200 <= status < 300:
            raise CallError(_refusal(status, body))
        try:
            answer = orjson.loads(body)
        except orjson.JSONDecodeError as error:
            raise CallError(f"couldn't get version/kind; json parse error: {error}") from error
        if not isinstance(answer, dict):
            raise CallError("couldn't get version/kind; the answer is no object")
        return answer

    async def close(self) -> None:
        clients, self._clients = list(self._clients.values()), OrderedDict()
        for client in clients:
            await client.close()

    async def _post(self, config: JSONObject, body: bytes, seconds: int, user: User) -> tuple[int, bytes]:
        origin, server_name, path = await self._target(config)
        client = await self._client((origin, config.get("caBundle"), server_name, user), config.get("service"))
        headers = [("content-type", "application/json"), ("accept", "application/json, */*"), *user.headers()]
        separator = "&" if "?" in path else "?"
        target = f"{path}{separator}timeout={seconds}s"
        reply = await client.request("POST", target, headers=headers, body=body, timeout_seconds=seconds)
        return reply.status, reply.body

    async def _target(self, config: JSONObject) -> tuple[str, str, str]:
        """Return the address to connect to, the TLS server name and the path."""
        service = config.get("service")
        if service is None:
            parts = urlsplit(str(config.get("url", "")))
            path = re.sub("/+", "/", f"/{parts.path}")  # envtest writes a double slash
            return f"https://{parts.netloc}", parts.hostname or "", f"{path}?{parts.query}" if parts.query else path
        namespace, name = str(service["namespace"]), str(service["name"])
        host, port = await self._services.address(namespace, name, service.get("port") or 443)
        path = str(service.get("path") or "/")
        return (
            f"https://{join_host_port(host, port)}",
            f"{name}.{namespace}.svc",
            path if path.startswith("/") else f"/{path}",
        )

    async def _client(self, key: _Key, service: JSONObject | None) -> Transport:
        client = self._clients.get(key)
        if client is None:
            origin, bundle, server_name, user = key
            tls = replace(user.tls(), ca_data=_certificates(bundle), server_name=server_name)
            limits = ClientLimits(response_bytes=_LONGEST_ANSWER)
            endpoints = self._services.endpoint_source(service, origin) if service else None
            client = self._services.dialer.connect(
                origin, tls, self.clock, limits, server_name, endpoints, is_webhook_url=not service
            )
            self._clients[key] = client
        self._clients.move_to_end(key)
        if len(self._clients) > _CLIENTS_KEPT:
            await self._clients.popitem(last=False)[1].close()
        return client


def _certificates(bundle: str | None) -> bytes | None:
    """Return the CA bundle to trust, or None for the system's."""
    if not bundle:
        return None
    try:
        return base64.b64decode(bundle, validate=True)
    except binascii.Error as error:
        raise ValueError(f"unable to load root certificates: {error}") from error


def _shown_url(config: JSONObject, seconds: int) -> str:
    service = config.get("service")
    if service is None:
        return f"{config.get('url', '')}?timeout={seconds}s"
    path = str(service.get("path") or "/")
    host = f"{service['name']}.{service['namespace']}.svc:{service.get('port') or 443}"
    return f"https://{host}/{path.lstrip('/')}?timeout={seconds}s"


def _refusal(status: int, body: bytes) -> str:
    """Return the message of an HTTP error: that of its Status, or else its body."""
    try:
        found: Any = orjson.loads(body)
    except orjson.JSONDecodeError:
        found = None
    if isinstance(found, dict) and found.get("kind") == "Status" and found.get("message"):
        return str(found["message"])
    text = body[:512].decode(errors="replace").strip()
    return f"an error on the server ({text or 'unknown'}) has prevented the request from succeeding (HTTP {status})"

"""The client for a source cluster. It can send nothing but plain GET requests."""

import gzip
import zlib
from collections.abc import Iterable
from dataclasses import replace
from typing import NoReturn

from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Headers, Transport, TransportError
from sextant._tools.plan.model import PlanError

type Pairs = Iterable[tuple[str, str]]


def read_only(client: RestClient) -> RestClient:
    """Return a client that shares the connections of ``client``, and raises PlanError for anything but a read."""
    if isinstance(client.transport, _ReadOnlyTransport):
        return client
    return replace(client, transport=_ReadOnlyTransport(client.transport))


class _ReadOnlyTransport:
    """Passes on GET requests that ask for no upgrade. Whole responses travel compressed."""

    def __init__(self, inner: Transport) -> None:
        self._inner = inner

    async def request(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientResponse:
        fields = [*_checked(method, target, headers, body), ("accept-encoding", "gzip")]
        response = await self._inner.request("GET", target, headers=fields, timeout_seconds=timeout_seconds)
        if response.headers.get("content-encoding") != "gzip":
            return response
        kept = [pair for pair in response.headers if pair[0] not in {"content-encoding", "content-length"}]
        try:
            return ClientResponse(response.status, Headers(kept), gzip.decompress(response.body))
        except (OSError, EOFError, zlib.error) as error:
            raise TransportError(f"GET {target}: damaged gzip response: {error}", sent=True) from error

    async def stream(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientStream:
        fields = _checked(method, target, headers, body)
        return await self._inner.stream("GET", target, headers=fields, timeout_seconds=timeout_seconds)

    async def websocket(self, target: str, **_: object) -> NoReturn:
        _refuse("upgrade", target)

    async def upgrade(self, method: str, target: str, **_: object) -> NoReturn:
        _refuse(f"upgrade {method}", target)

    async def close(self) -> None:
        await self._inner.close()


def _checked(method: str, target: str, headers: Pairs, body: bytes) -> list[tuple[str, str]]:
    fields = list(headers)
    if method != "GET" or body or any(name.lower() == "upgrade" for name, _ in fields):
        _refuse(method, target)
    return fields


def _refuse(action: str, target: str) -> NoReturn:
    raise PlanError(f"a plan only reads its source cluster: refused to {action} {target}")

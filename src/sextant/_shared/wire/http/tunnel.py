"""Proxy tunnels: HTTP CONNECT and SOCKS5 (RFC 1928, with RFC 1929 passwords)."""

import asyncio
import ssl
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final, cast

from sextant._shared.wire.http.pool import Origin

_LARGEST_REPLY: Final = 16 * 1024
_SOCKS: Final = 5
_NO_LOGIN, _PASSWORD = 0, 2
_IPV4, _NAME, _IPV6 = 1, 3, 4
_SOCKS_FAILURES: Final = {2: "not allowed", 3: "network unreachable", 4: "host unreachable", 5: "connection refused"}


class Tunnel(asyncio.Protocol):
    """A connection to a proxy while a CONNECT or SOCKS5 tunnel is negotiated. Any refusal raises OSError."""

    def __init__(self) -> None:
        self._reader = asyncio.StreamReader(_LARGEST_REPLY)
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one

    def data_received(self, data: bytes) -> None:
        self._reader.feed_data(data)

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self._reader.feed_eof()

    def abort(self) -> None:
        self._transport.abort()

    async def open_by_connect(self, origin: Origin, fields: Sequence[tuple[str, str]]) -> None:
        authority = f"[{origin.host}]:{origin.port}" if ":" in origin.host else f"{origin.host}:{origin.port}"
        lines = "".join(f"{name}: {value}\r\n" for name, value in (("host", authority), *fields))
        self._transport.write(f"CONNECT {authority} HTTP/1.1\r\n{lines}\r\n".encode("latin-1"))
        try:
            status = (await self._reader.readuntil(b"\r\n\r\n")).partition(b"\r\n")[0]
        except asyncio.IncompleteReadError as error:
            raise ConnectionResetError("the proxy closed the connection") from error
        except asyncio.LimitOverrunError as error:
            raise ConnectionRefusedError(f"the proxy's answer is longer than {_LARGEST_REPLY} bytes") from error
        if status.split(b" ")[1:2] != [b"200"]:
            raise ConnectionRefusedError(f"the proxy answered {status[:80].decode('latin-1')!r}")

    async def open_by_socks(self, origin: Origin, user: str, password: str) -> None:
        """Open a SOCKS5 tunnel to ``origin``. The proxy resolves host names."""
        methods = bytes([_NO_LOGIN, _PASSWORD] if user else [_NO_LOGIN])
        self._transport.write(bytes([_SOCKS]) + _counted(methods))
        version, method = await self._read(2)
        if version != _SOCKS or method not in methods:
            raise ConnectionRefusedError("the proxy does not speak SOCKS5, or wants another kind of login")
        if method == _PASSWORD:
            self._transport.write(b"\x01" + _counted(user.encode()) + _counted(password.encode()))
            if (await self._read(2))[1]:
                raise ConnectionRefusedError(f"the proxy refused the password of {user!r}")
        self._transport.write(bytes([_SOCKS, 1, 0]) + _socks_address(origin.host) + origin.port.to_bytes(2))
        _, failure, _, kind = await self._read(4)
        if failure:
            raise ConnectionRefusedError(f"the proxy answered: {_SOCKS_FAILURES.get(failure, f'error {failure}')}")
        address_bytes = {_IPV4: 4, _IPV6: 16}.get(kind) or (await self._read(1))[0]
        await self._read(address_bytes + 2)

    async def hand_over(
        self, protocol: asyncio.Protocol, context: ssl.SSLContext | None, name: str
    ) -> asyncio.BaseTransport:
        """Hand the established tunnel to ``protocol``.

        If ``context`` is given, first start TLS with the server ``name``.
        """
        if self._transport.is_closing():
            raise ConnectionResetError("the proxy closed the connection")
        transport: asyncio.Transport | None = self._transport
        if context is None:
            self._transport.set_protocol(protocol)
        else:
            loop = asyncio.get_running_loop()
            transport = await loop.start_tls(self._transport, protocol, context, server_hostname=name)
        assert transport is not None
        protocol.connection_made(transport)
        return transport

    async def _read(self, count: int) -> bytes:
        try:
            return await self._reader.readexactly(count)
        except asyncio.IncompleteReadError as error:
            raise ConnectionResetError("the proxy closed the connection") from error


def _counted(data: bytes) -> bytes:
    return bytes([len(data)]) + data


def _socks_address(host: str) -> bytes:
    try:
        address = ip_address(host)
    except ValueError:
        return bytes([_NAME]) + _counted(host.encode("idna"))
    return bytes([_IPV4 if address.version == 4 else _IPV6]) + address.packed

"""A proxy that is down is not mistaken for the server behind it."""

import asyncio
import socket

import pytest

from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import Route


@pytest.mark.parametrize("url", ["https://registry.invalid", "http://registry.invalid"])
async def test_a_proxy_that_refuses_is_named(url):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        route = Route(Origin.parse(url), proxy=Origin.parse(f"http://127.0.0.1:{port}"))
        with pytest.raises(ConnectionRefusedError, match=f"cannot connect to the proxy at 127.0.0.1, port {port}: "):
            await route.dial(None, None, asyncio.Protocol)

"""How ``sextant console`` gets a sign-in link from a running console.

It hands the user's credentials over a Unix socket in the data directory, so they cannot reach a program that has merely
taken the console's TCP port.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import msgspec

from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.kube.client.debug_container import Toolbox
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.client import HttpClient


@contextlib.contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield a path of the console's Unix socket that is short enough for ``bind``, however deep ``directory`` is."""
    with short_address(directory / "links.sock") as address:
        yield address


async def request_link(directory: Path, port: int, config: ClientConfig, toolbox: Toolbox | None = None) -> str:
    """Return a one-time link that signs in with ``config`` at the console that serves on ``port`` and ``directory``.

    Raises:
        StatusError: the API server rejects the credentials.
        TransportError: the console does not answer.

    """
    sealed = replace(config, token=config.current_token(), token_file=None, source=None)
    async with contextlib.AsyncExitStack() as stack:
        page = RestClient(HttpClient(f"http://127.0.0.1:{port}"))
        stack.push_async_callback(page.close)
        await page.request("GET", "/readyz")  # a console in standby starts now
        links = RestClient(HttpClient(f"unix://{stack.enter_context(socket_path(directory))}"))
        stack.push_async_callback(links.close)
        query = [("toolbox", toolbox.image), ("node", toolbox.node)] if toolbox else []
        return (await links.request("POST", "/links", query, body=msgspec.json.encode(sealed))).body.decode()

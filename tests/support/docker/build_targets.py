"""Servers for a build to call, on an engine's host: ``python -m tests.support.docker.build_targets FOLDER``.

``OWN`` and ``REGISTRY`` are ports that serve only a cluster's owner. ``/to/HOST:PORT/NAME`` redirects,
and ``/wait`` answers once ``/go`` has been called.
"""

import asyncio
import os
import sys

from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.registry.server import RegistryConfig, RegistryServer
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.local_users import ALLOWED_USERS_VARIABLE

PUBLIC, FIREWALLED, LOOPBACK, OWN, REGISTRY = range(18090, 18095)


async def main(folder: str) -> None:
    async def answer(request):
        if request.path.startswith("/to/"):
            return Response(302, [("location", f"http://{request.path.split('/')[2]}/file")])
        if request.path == "/wait":
            print("waiting", flush=True)  # noqa: T201 - the test waits for it
            released.clear()
            await released.wait()
        if request.path == "/go":
            released.set()
        return Response(200, [("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")], b"content")

    released = asyncio.Event()
    os.environ[ALLOWED_USERS_VARIABLE] = folder
    places = {PUBLIC: "0.0.0.0", FIREWALLED: "0.0.0.0", LOOPBACK: "127.0.0.1"}
    listeners = [TCPListener(host, port, serves_every_user=True) for port, host in places.items()]
    servers = {
        "others": HttpServer(answer, listeners, guard=None),
        "own": HttpServer(answer, [TCPListener(port=OWN)]),
        "registry": RegistryServer(RegistryConfig(folder, port=REGISTRY)),
    }
    async with running(servers):
        print("ready", flush=True)  # noqa: T201 - the test waits for it
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))

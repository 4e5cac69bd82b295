"""The control endpoint behind ``sextant test advance``, ``settle``, ``lose-node`` and ``restore-node``.

It is separate from the API server. It listens on a free loopback port, since a Unix socket's path may not be as long as
a temporary directory's, and requires a token that is kept in the session's private directory.
"""

import os
import secrets
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.simulation.time_control import TimeControl
from sextant._tools.testkit.control_client import Endpoint

_MAX_BODY_BYTES = 4096


@asynccontextmanager
async def control_endpoint(
    cluster: Cluster | TimeControl, server: str, directory: Path, *, parent: int = 0
) -> AsyncIterator[None]:
    """Serve the endpoint of the cluster at the URL ``server``, and announce it in ``directory``.

    ``parent`` is the process that asked for the cluster, if that is not our parent.
    """
    token = secrets.token_hex(16)
    http = HttpServer(partial(_handle, cluster, token), [TCPListener("127.0.0.1", 0)], guard=None)
    async with running({"control": http}):
        if sys.platform != "win32":  # where our parent is a launcher
            parent = parent or os.getppid()
        endpoint = Endpoint(int(http.addresses[0][1]), token, server, os.getpid(), parent)
        draft = directory / str(endpoint.port)
        draft.write_bytes(orjson.dumps(endpoint._asdict()))
        announcement = draft.rename(draft.with_suffix(".json"))
        try:
            yield
        finally:
            announcement.unlink(missing_ok=True)


async def _handle(cluster: Cluster | TimeControl, token: str, request: Request) -> Response:
    if not secrets.compare_digest((request.headers.get("authorization") or "").encode(), f"Bearer {token}".encode()):
        return Response(401, [], b"the token is not this test cluster's")
    try:
        match request.path, orjson.loads(await request.body(_MAX_BODY_BYTES)):
            case "/advance", float(seconds):
                await cluster.advance(seconds)
            case "/settle", float(seconds):
                await cluster.settle(timeout=seconds)
            case "/lose-node", str(name):
                await cluster.lose_node(name)
            case "/restore-node", str(name):
                await cluster.restore_node(name)
            case _:
                return Response(404, [], b"unknown request")
    except (SextantError, ValueError) as error:
        return Response(422, [], str(error).encode())
    return Response(200, [], b"")

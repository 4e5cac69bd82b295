"""Starts the fork server of short commands (``cli.fork_server``) whenever a command has missed it.

So a cluster that nobody uses has none, and after an upgrade the new one runs the installed code.
"""

import asyncio
import contextlib
import logging
import os
import socket
import sys

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.code_copies import environment_for
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.linux.processes import set_oom_score_adj
from sextant._shared.foundation.unix_sockets import short_address

logger = logging.getLogger("sextant.supervisor")

_SERVER = "sextant._tools.cli.fork_server.server"
_RETRY_SECONDS = 60.0


async def serve_short_commands(layout: Layout, clock: Clock) -> None:
    """Run until cancelled. Commands work without the server, so a failure is only logged."""
    if sys.platform != "linux":
        return
    while True:
        try:
            await _wait_until_missed(layout)
            if (code := await _run_server(layout)) <= 0:  # a worker ends an outdated server with a signal
                continue
            problem = f"it ended with code {code}"
        except OSError as error:
            problem = str(error)
        logger.warning("short commands start more slowly, since there is no fork server: %s", problem)
        await clock.sleep(_RETRY_SECONDS)


async def _wait_until_missed(layout: Layout) -> None:
    path = layout.fork_server_wake_socket
    path.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.setblocking(False)
        with short_address(path) as address:
            receiver.bind(address)
        try:
            await asyncio.get_running_loop().sock_recv(receiver, 1)
        finally:
            path.unlink(missing_ok=True)


async def _run_server(layout: Layout) -> int:
    """Return the server's exit code. Its workers outlive it."""
    environment = environment_for(layout, "", os.environ)  # the installed package, which clients run
    command = (sys.executable, "-P", "-m", _SERVER, str(layout.run))
    reader, writer = os.pipe()  # it closes when the supervisor ends, in whatever way
    with open(reader, "rb") as its_input, open(writer, "wb"):  # noqa: ASYNC230, PTH123 - descriptors
        server = await asyncio.create_subprocess_exec(
            *command, stdin=its_input, env=environment, cwd="/", start_new_session=True
        )
        try:
            set_oom_score_adj(server.pid, 0)
            return await server.wait()
        finally:
            with contextlib.suppress(ProcessLookupError):
                server.kill()
            await server.wait()
            layout.fork_server_socket.unlink(missing_ok=True)

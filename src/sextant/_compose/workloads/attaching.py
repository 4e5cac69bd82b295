"""Connects this process's streams and signals to the main process of a container on the local node."""

import asyncio
import contextlib
import socket
import sys
from functools import partial
from signal import Signals

from sextant._compose.cluster.blocking import BlockingSession
from sextant._compose.cluster.runtime import NoContainerError
from sextant._compose.cluster.session import Container, Session
from sextant._compose.errors import RefusalError
from sextant._compose.flags import require_terminal
from sextant._compose.signals import forwarding
from sextant._compose.workloads.events import wait_for_exit
from sextant._compose.workloads.executing import stream_fields
from sextant.client._stdio.channels import Stdio, converse, read_input
from sextant.foundation import exit_codes


def attach(
    cluster: BlockingSession, container: Container, *, has_stdin: bool, detach_keys: str | None, forwards_signals: bool
) -> int:
    from sextant._docker.streams.clients import DEFAULT_DETACH_KEYS, parse_detach_keys

    spec = container.replica.pod["spec"]["containers"][0]
    has_stdin, has_terminal = has_stdin and bool(spec.get("stdin")), bool(spec.get("tty"))
    keys = parse_detach_keys(detach_keys) if detach_keys else DEFAULT_DETACH_KEYS
    if keys is None:
        raise RefusalError(f"invalid detach keys ({detach_keys}) provided")
    if has_stdin and has_terminal:
        require_terminal()
        if cluster.call(_relay_until_detached(cluster.session, container.id, keys)):
            return exit_codes.OK
    else:
        is_forwarding = forwards_signals and not has_terminal
        with forwarding_signals(cluster, container.id) if is_forwarding else contextlib.nullcontext():
            cluster.call(relay(cluster.session, container.id, has_stdin=has_stdin, has_terminal=has_terminal))
    return cluster.call(wait_for_exit(cluster.session, container))  # only the stream of a one-off tells the code


async def relay(
    session: Session, container_id: str, *, has_stdin: bool, has_terminal: bool, source: int | None = None
) -> int:
    """Copy input and output until the container ends. Return the stream's exit code. ``source`` replaces stdin."""
    streams = stream_fields(has_stdin=has_stdin, has_terminal=has_terminal)
    stream = await session.runtime.stream("Attach", {"containerId": container_id, **streams})
    stdio = Stdio.own(passes_stdin=has_stdin)
    if source is not None:
        stdio = stdio._replace(stdin=source)
    return await converse(stream, stdio, is_raw=has_terminal and has_stdin)


def forwarding_signals(
    cluster: BlockingSession, container_id: str, *, kills_at_third: bool = False
) -> contextlib.AbstractContextManager[None]:
    def send(number: Signals) -> None:
        with contextlib.suppress(NoContainerError):  # it has just ended
            cluster.call(cluster.session.runtime.signal(container_id, number.name))

    return forwarding(send, kills_at_third=kills_at_third)


class _Keyboard:
    """Standard input, as the client of an attachment."""

    def __init__(self) -> None:
        self.pieces = read_input(sys.stdin.fileno())

    async def read(self) -> bytes:
        return await anext(self.pieces, b"")


async def _relay_until_detached(session: Session, container_id: str, keys: bytes) -> bool:
    """Return whether the user has detached. Kubernetes has no such keys, so the input is searched on its way."""
    from sextant._docker.streams.clients import copy_input

    near, far = socket.socketpair()
    near.setblocking(False)
    keyboard = _Keyboard()
    with near, far:
        async with contextlib.aclosing(keyboard.pieces), asyncio.TaskGroup() as group:
            send = partial(asyncio.get_running_loop().sock_sendall, near)
            typing = group.create_task(copy_input(keyboard, send, keys))
            relaying = group.create_task(
                relay(session, container_id, has_stdin=True, has_terminal=True, source=far.fileno())
            )
            await asyncio.wait([typing, relaying], return_when=asyncio.FIRST_COMPLETED)
            typing.cancel()
            relaying.cancel()
    return relaying.cancelled()

"""The borrower's side of ``wire.lent_ports``: a container at the port of one of the cluster's systems."""

import asyncio
import errno
import logging
import socket
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from functools import partial

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.platform.sockets import allow_rebinding
from sextant._shared.kube.kinds.hostports import LOOPBACK
from sextant._shared.wire.lent_ports import (
    LENT_PORTS_DIRECTORY,
    borrower_socket,
    lender_socket,
    listen_for_connections,
    pass_connection,
    passed_connections,
)
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.model.ports import spare_ports
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

logger = logging.getLogger("sextant.docker")
_SYSTEM_START_SECONDS = 20.0
_RETRY_SECONDS = 0.2


class Loan:
    """Gives ``forwarder`` the connections that the system at ``port`` hands over."""

    def __init__(self, daemon: Daemon, machine: MachineNetwork, port: int, forwarder: PortForwarder) -> None:
        self._clock = daemon.clock
        self._machine = machine
        self._port = port
        self._forwarder = forwarder
        self._path = borrower_socket(daemon.socket.parent / LENT_PORTS_DIRECTORY, port)
        self._sockets = ExitStack()
        self._tasks = TaskSet(lambda error: logger.info("a connection to port %d was dropped: %s", port, error))
        self._is_confirmed = asyncio.Event()

    async def start(self) -> None:
        """Return once the system has handed over a trial connection, or raise ``OSError``."""
        listener = self._sockets.enter_context(listen_for_connections(self._path))
        self._keep_running(partial(self._receive, listener))
        try:
            async with timeout(self._clock, _SYSTEM_START_SECONDS):
                await self._send_trial()
                await self._is_confirmed.wait()
        except TimeoutError:
            raise OSError(errno.EBUSY, "the cluster's system that has this port does not lend it") from None

    async def open_spare_port(self) -> int:
        """Open another port that leads to the system, and return its number."""
        for spare in spare_ports(self._port):
            listener = await self._machine.open_socket("tcp4")
            try:
                allow_rebinding(listener)
                listener.bind((LOOPBACK, spare))
                listener.listen(socket.SOMAXCONN)
            except OSError:  # the port is taken
                listener.close()
                continue
            listener.setblocking(False)
            self._sockets.enter_context(listener)
            self._keep_running(partial(self._pass_to_system, listener))
            return spare
        raise OSError(errno.EBUSY, "no other port is free for the cluster's system that has this one")

    async def stop(self) -> None:
        self._path.unlink(missing_ok=True)
        await self._tasks.cancel()
        self._sockets.close()

    async def _send_trial(self) -> None:
        while True:
            with await self._machine.open_socket("tcp4") as trial:
                trial.settimeout(1.0)
                if not await asyncio.to_thread(trial.connect_ex, (LOOPBACK, self._port)):
                    return
            await self._clock.sleep(_RETRY_SECONDS)  # the system is starting

    async def _receive(self, listener: socket.socket) -> None:
        async for connection in passed_connections(listener):
            self._is_confirmed.set()
            self._tasks.spawn(self._forwarder.carry(connection), name="lent connection")

    async def _pass_to_system(self, listener: socket.socket) -> None:
        while True:
            connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            with connection:
                try:
                    pass_connection(connection, lender_socket(self._path))
                except OSError as error:
                    logger.info("a connection to the system of port %d was dropped: %s", self._port, error)

    def _keep_running(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        self._tasks.spawn(guard("lent port", work, self._clock, Backoff(0.1, 1.0), logger), name="lent port")

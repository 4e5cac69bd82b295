"""Decides when ``buildkitd`` runs: from the first call that needs it until no call has been open for a while.

Each ``_Run`` is one process, with a task that owns it. Calls join the current run, and only count themselves there, so
a client that goes away interrupts neither a pull of the programs nor a start. A run that has failed, ended or become
idle or outdated is no longer current. The next call makes a new one, which waits until the old one has cleaned up.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Status
from sextant._systems.containers.docker.buildkit import settings
from sextant._systems.containers.docker.buildkit.leftovers import remove_leftovers
from sextant._systems.containers.docker.buildkit.process import Process, running_buildkitd
from sextant._systems.containers.docker.buildkit.programs import NoBuildKitError, Programs
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.networks.build_steps import StepNetworks

logger = logging.getLogger("sextant.docker.buildkit")

IDLE_SECONDS = 300.0
_EXIT_SECONDS = 1.0
"""How long to wait for ``buildkitd`` to exit after a call has lost its connection."""


@dataclass(eq=False, slots=True)
class _Run:
    settings: str
    calls: int = 0
    process: Process | None = None
    failure: str = "BuildKit has stopped"
    is_settled: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the process answers, or when it is clear that it never will."""
    has_changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a call ends, and when the run stops being the current one."""


class BuildKit:
    """The node's ``buildkitd``, running or not."""

    def __init__(self, daemon: Daemon, programs: Programs, network: StepNetworks) -> None:
        self.daemon = daemon
        self.programs = programs
        self.network = network
        self.paths = settings.Paths(daemon)
        self._current: _Run | None = None
        self._one_at_a_time = asyncio.Lock()

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[GrpcChannel]:
        """Yield a channel to ``buildkitd``, which is started if need be, and not stopped before the block ends.

        Raises:
            NoBuildKitError: BuildKit cannot be had, does not start, or ends during the block.

        """
        run = self._choose_run()
        run.calls += 1
        try:
            await run.is_settled.wait()
            if run.process is None:
                raise NoBuildKitError(run.failure)
            yield run.process.channel
        except GrpcError as error:
            if error.code == Status.UNAVAILABLE and run.process and await self._has_ended(run.process):
                raise NoBuildKitError(
                    "BuildKit has ended, perhaps for lack of memory. The node's log has its output"
                ) from error
            raise
        finally:
            run.calls -= 1
            run.has_changed.set()

    async def recover(self) -> None:
        """Clean up after the ``buildkitd`` that has ended with an earlier process of the node."""
        async with self._one_at_a_time:
            await self._clean_up()

    async def _has_ended(self, process: Process) -> bool:
        with suppress(TimeoutError):
            async with timeout(self.daemon.clock, _EXIT_SECONDS):
                await asyncio.wait([process.output])
        return process.output.done()

    def _choose_run(self) -> _Run:
        run = self._current
        if run and run.calls:
            return run
        wanted = settings.render(self.daemon, self.network)
        if run and run.settings == wanted:
            return run
        if run:
            self._retire(run)
        self._current = run = _Run(wanted)
        self.daemon.spawn(self._own(run), "buildkitd")
        return run

    def _retire(self, run: _Run) -> None:
        if self._current is run:
            self._current = None
        run.has_changed.set()

    async def _own(self, run: _Run) -> None:
        """Start the process of a run, and stop it when the run is over."""
        async with self._one_at_a_time, AsyncExitStack() as stack:
            try:
                run.process = await self._start(run, stack)
                run.is_settled.set()
                if await first_of(asyncio.shield(run.process.output), self._wait_until_unneeded(run)) == 0:
                    logger.warning("buildkitd has ended by itself, and starts again with the next build")
            except NoBuildKitError as error:
                run.failure = str(error)
            except (SextantError, GrpcError, OSError) as error:
                run.failure = f"BuildKit cannot start: {one_sentence(error)}"
            finally:
                self._retire(run)
                run.is_settled.set()

    async def _start(self, run: _Run, stack: AsyncExitStack) -> Process:
        installation = await self.programs.obtain()
        await remove_leftovers(self.daemon)
        await stack.enter_async_context(self.network.serving())
        stack.push_async_callback(self._clean_up)
        return await stack.enter_async_context(running_buildkitd(self.daemon, installation.daemon, run.settings))

    async def _wait_until_unneeded(self, run: _Run) -> None:
        while self._current is run:
            run.has_changed.clear()
            with suppress(TimeoutError):
                async with timeout(self.daemon.clock, IDLE_SECONDS):
                    await run.has_changed.wait()
            if not run.calls and not run.has_changed.is_set():
                self._retire(run)

    async def _clean_up(self) -> None:
        try:
            await remove_leftovers(self.daemon)
        except (GrpcError, OSError) as error:
            logger.warning("what BuildKit has left behind stays until its next start: %s", one_sentence(error))

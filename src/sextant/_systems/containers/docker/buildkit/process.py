"""One run of ``buildkitd``, from its start to its end."""

import asyncio
import logging
import os
import shlex
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.programs import find_program, started_program
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._shared.wire.limits import ClientLimits, H2Limits
from sextant._systems.containers.docker.buildkit import cni, private_folders
from sextant._systems.containers.docker.buildkit.programs import NoBuildKitError
from sextant._systems.containers.docker.buildkit.protocol import CONTROL, MESSAGE_BYTES
from sextant._systems.containers.docker.buildkit.settings import Paths
from sextant._systems.containers.docker.daemon import Daemon

logger = logging.getLogger("sextant.docker.buildkit")

_START_SECONDS = 120.0
_STOP_SECONDS = 5.0
_POLL_SECONDS = 0.02
_LINE_BYTES = 1 << 20
_FOREIGN_VARIABLES = ("NOTIFY_SOCKET", "LISTEN_", "OTEL_", "JAEGER_", "CONTAINERD_")
"""These are meant for Sextant or for other clients. The proxies' variables pass."""
_AT_EACH_START = "only the default worker can be used"
_LIMITS = ClientLimits(
    # The trailers of a failed build have its whole Dockerfile.
    h2=H2Limits(
        header_list_bytes=MESSAGE_BYTES,
        header_bomb_bytes=MESSAGE_BYTES,
        header_block_bytes=MESSAGE_BYTES,
        continuation_frames=MESSAGE_BYTES >> 14,
    )
)


@dataclass(frozen=True, slots=True)
class Process:
    """A ``buildkitd`` that has answered. ``output`` ends when it does."""

    channel: GrpcChannel
    output: asyncio.Task[str]


@asynccontextmanager
async def running_buildkitd(daemon: Daemon, program: str, settings: str) -> AsyncIterator[Process]:
    """Run ``program`` with the text of a ``buildkitd.toml``. The caller removes its leftovers, before and after.

    Raises:
        NoBuildKitError: it has ended at its start, or has not answered in time.

    """
    paths = Paths(daemon)
    await asyncio.to_thread(_prepare, daemon, settings)
    environment = {name: value for name, value in os.environ.items() if not name.startswith(_FOREIGN_VARIABLES)}
    environment["PATH"] = await asyncio.to_thread(_path_with_keyless_ssh, paths.wrappers)
    launcher = (sys.executable, "-I", "-S", str(Path(__file__).with_name("launcher.py")), str(os.getpid()))
    async with AsyncExitStack() as stack:
        starting = started_program(
            *(*launcher, program, "--config", str(paths.settings)),
            own_group=True,
            limit=_LINE_BYTES,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=environment | {"TMPDIR": str(paths.temporary)},
        )
        child = await stack.enter_async_context(starting)
        assert child.stdout is not None
        output = asyncio.create_task(_log_output(child.stdout), name="buildkitd's output")
        stack.callback(output.cancel)
        stack.push_async_callback(_terminate, child, daemon.clock)
        address = f"unix://{paths.daemon_socket}"
        channel = GrpcChannel(address, limits=_LIMITS, clock=daemon.clock, message_bytes=MESSAGE_BYTES)
        stack.push_async_callback(channel.close)
        process = Process(channel, output)
        await _wait_until_ready(process, daemon.clock)
        yield process


def _prepare(daemon: Daemon, settings: str) -> None:
    paths = Paths(daemon)
    paths.run.mkdir(parents=True)
    paths.settings.write_text(settings)
    cni.install(paths)
    if daemon.context.findings.clamps.is_rootless:
        private_folders.cover(daemon.context.config.root)
    paths.temporary.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
    paths.temporary.mkdir(mode=0o700, exist_ok=True)


def _path_with_keyless_ssh(folder: Path) -> str:
    """Return a PATH on which ``ssh`` has only the keys that a build forwards. Its wrapper is put into ``folder``.

    BuildKit fetches the submodules of any Git repository that a Dockerfile adds. For one with an SSH address, ``ssh``
    would log in with the keys in the home of the node's user, which it finds whatever ``$HOME`` says.
    """
    folder.mkdir()
    ssh = find_program("ssh")
    command = f'exec {shlex.quote(ssh)} -o IdentityFile=none "$@"' if ssh else "echo 'ssh: not found' >&2; exit 127"
    (folder / "ssh").write_text(f"#!/bin/sh\n{command}\n")
    (folder / "ssh").chmod(0o755)
    return f"{folder}{os.pathsep}{os.environ.get('PATH', os.defpath)}"


async def _log_output(output: asyncio.StreamReader) -> str:
    """Copy the output to the node's log, and return the error with which it ends, if any."""
    failure = ""
    while True:
        try:
            line = await output.readline()
        except ValueError:
            line = b"(a line that is too long)"
        if not line:
            return failure or "see the node's log"
        text = line.decode(errors="replace").strip()
        is_noise = bool(failure) or _AT_EACH_START in text  # a stack trace follows the error, even at a normal stop
        logger.log(logging.DEBUG if is_noise else logging.INFO, "%s", text)
        if text.startswith("buildkitd: "):
            failure = text.removeprefix("buildkitd: ")


async def _wait_until_ready(process: Process, clock: Clock) -> None:
    patience = Patience(clock, _START_SECONDS, _POLL_SECONDS)
    while not process.output.done():
        try:
            await process.channel.unary(f"{CONTROL}/Info", b"", timeout_seconds=_START_SECONDS)
        except GrpcError as error:
            await patience.sleep_or_raise(NoBuildKitError(f"BuildKit has not started in time: {error.message}"))
        else:
            return
    raise NoBuildKitError(
        f"BuildKit has ended at its start: {process.output.result()}. "
        "To build with buildah instead, set DOCKER_BUILDKIT=0"
    )


async def _terminate(child: asyncio.subprocess.Process, clock: Clock) -> None:
    """Let the daemon close its databases. One that takes too long is killed by ``started_program``."""
    with suppress(ProcessLookupError, TimeoutError):
        child.terminate()
        async with timeout(clock, _STOP_SECONDS):
            await child.wait()

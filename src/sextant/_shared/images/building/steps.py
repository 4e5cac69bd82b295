"""Running an external build tool with streamed output. Cancelling the build stops the tool and all its children.

On Linux, they also get SIGTERM if this process is killed.
"""

import asyncio
import contextlib
import os
import signal
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.foundation.platform import lifelines
from sextant._shared.foundation.terminal import without_sequences
from sextant._shared.images.errors import InternalError

type Progress = Callable[[str], None]
"""A callback that receives progress lines for the user."""

_KEPT_LINES = 20
_STOP_SECONDS = 5.0


class BuildError(InternalError):
    """A build tool failed; the text ends with the last line that it printed."""


class Launcher:
    """Starts the tools that run the build code of packages. This one trusts that code; a subclass confines it."""

    async def seek_approval(self) -> None:
        """Ask the user now, if ``command`` would need an approval."""

    def command(self, argv: Sequence[str], *writable: Path, built: Iterable[Path] = ()) -> list[str]:
        """Return the command that runs ``argv``, a tool that needs no network.

        The tool writes to the ``writable`` directories, of which the first is for temporary files, and builds packages
        in the source folders ``built``.
        """
        del writable, built
        return list(argv)

    def pip(
        self, argv: Sequence[str], *writable: Path, built: Iterable[Path] = (), env: Mapping[str, str] | None = None
    ) -> list[str]:
        """Like ``command``, for an ``argv`` that begins with ``pip_command``. The caller gives pip ``env``."""
        del env
        return self.command(argv, *writable, built=built)

    def open_source(self, file: Path) -> BinaryIO:
        """Open a file of the project that goes into the image."""
        return file.open("rb")

    def open_library(self, library: Path, work: Path) -> BinaryIO:
        """Open a file that has passed ``check_library``."""
        del work
        return library.open("rb")

    def check_output(self, directory: Path, work: Path) -> None:
        """Raise if reading the tool's output ``directory`` would follow a link out of the writable ``work``."""

    def check_library(self, library: Path, work: Path) -> None:
        """Raise if ``ldd`` names a file that it could not have read, as the binary that it inspects can make it."""


UNCONFINED = Launcher()


async def run_step(
    title: str,
    command: Sequence[str],
    progress: Progress | None = None,
    *,
    directory: Path | None = None,
    env: Mapping[str, str] | None = None,
) -> list[str]:
    """Run a build command and return its last output lines. Each line is also passed to ``progress``.

    Raises:
        BuildError: it exited with a non-zero code; the message begins with ``title``.

    """
    with lifelines.lifeline() as lifeline:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            cwd=directory,
            env={**os.environ, **(env or {})},
            start_new_session=True,
            pass_fds=[lifeline],
        )
        with contextlib.suppress(ProcessLookupError):  # it has ended already
            lifelines.arm(lifeline, -process.pid, signal.SIGTERM)
        last = await _follow(process, progress)
    if process.returncode:
        raise BuildError(f"{title} failed: {last[-1] if last else f'exit code {process.returncode}'}")
    return last


async def _follow(process: asyncio.subprocess.Process, progress: Progress | None) -> list[str]:
    """Pass a tool's lines on until it has ended, and return the last ones."""
    assert process.stdout is not None
    last: deque[str] = deque(maxlen=_KEPT_LINES)
    try:
        splitter = LineSplitter()
        while piece := await process.stdout.read(1 << 16) or (b"\n" if splitter.rest else b""):
            lines = splitter.feed(piece.replace(b"\r", b"\n"))
            for line in filter(None, (without_sequences(line.decode(errors="replace")).rstrip() for line in lines)):
                last.append(line)
                if progress:
                    progress(line)
        await process.wait()
    finally:
        if process.returncode is None:
            await _stop(process)
    return list(last)


async def _stop(process: asyncio.subprocess.Process) -> None:
    """Stop the builder gracefully first, so that it can stop its containers, which run in their own sessions."""
    with contextlib.suppress(ProcessLookupError, TimeoutError):
        os.killpg(process.pid, signal.SIGTERM)
        await asyncio.wait_for(process.communicate(), _STOP_SECONDS)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    await process.wait()

"""Running external programs asynchronously, without leaving child processes behind."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.platform.processes import ProcessGroup, command_line, which

# Long enough for a loaded machine; a program that takes longer hangs.
TIMEOUT_SECONDS = 120.0


# An ordinary user's PATH may leave out where these programs are.
_SYSTEM_DIRECTORIES = ("/usr/local/sbin", "/usr/sbin", "/sbin")


def search_path() -> str:
    """Return $PATH extended by the directories of system binaries."""
    return os.pathsep.join([os.environ.get("PATH", ""), *_SYSTEM_DIRECTORIES])


def find_program(name: str) -> str:
    """Return the program's absolute path, "" if it is not installed. A link to Sextant is no ``docker``."""
    if name == "docker":
        found = (which(name, path=folder) for folder in search_path().split(os.pathsep))
        return next((path for path in found if path and Path(path).resolve().name != "sextant"), "")
    return which(name, path=search_path()) or ""


class ProgramError(SextantError):
    """An external program is missing, failed or timed out. The message is its error output, if any."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of running an external program."""

    code: int
    out: bytes
    err: bytes


@contextlib.asynccontextmanager
async def started_program(
    *argv: str, own_group: bool = False, limit: int = 1 << 16, **options: Any
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Start a program, with the options of ``asyncio.create_subprocess_exec``, and end it when the block is left.

    Unless it has ended and its output has been read, it is killed, with ``own_group`` together with its children. Its
    pipes are closed then, so a descendant that holds them cannot delay the exit.
    """
    loop = asyncio.get_running_loop()
    program, *arguments = command_line(argv, options.get("env"))
    group = ProcessGroup() if own_group else None
    for stream in ("stdin", "stdout", "stderr"):
        options.setdefault(stream, None)

    async def start() -> tuple[asyncio.subprocess.Process, asyncio.SubprocessTransport]:
        try:
            transport, protocol = await loop.subprocess_exec(
                lambda: asyncio.subprocess.SubprocessStreamProtocol(limit, loop),
                _located(program, options.get("env")),
                *arguments,
                **(group.options if group else {}),
                **options,
            )
        except OSError as error:
            _name_file(error, program, options.get("cwd"))
            raise
        if group:
            group.adopt(transport.get_pid())
        return asyncio.subprocess.Process(transport, protocol, loop), transport

    starting = asyncio.ensure_future(start())  # if it were cancelled, asyncio would spare the program's children
    try:
        yield (await asyncio.shield(starting))[0]
    finally:
        while not starting.done():
            with contextlib.suppress(asyncio.CancelledError):  # a second one; the first is raised after this block
                await asyncio.wait([starting])
        if not starting.cancelled() and starting.exception() is None:
            await _end(*starting.result(), group)
        if group:
            group.close()


def _located(program: str, env: Mapping[str, str] | None) -> str:
    """Look a program up on the PATH, and then in the directories of system binaries.

    uvloop would start a process for each folder, and block the loop meanwhile.
    """
    path = (os.environ if env is None else env).get("PATH", "")
    if Path(program).name != program or not all(Path(folder).is_absolute() for folder in path.split(os.pathsep)):
        return program  # a relative path starts at the child's working directory
    return which(program, path=os.pathsep.join([path, *_SYSTEM_DIRECTORIES])) or program


def _name_file(error: OSError, program: str, directory: str | Path | None) -> None:
    """Add to the error of a failed start the file that is at fault, which uvloop leaves out."""
    if error.errno and error.filename is None:
        is_directory_at_fault = directory is not None and not os.access(directory, os.X_OK)
        error.filename = str(directory) if is_directory_at_fault else program


async def _end(
    process: asyncio.subprocess.Process, transport: asyncio.SubprocessTransport, group: ProcessGroup | None
) -> None:
    is_read = all(stream is None or stream.at_eof() for stream in (process.stdout, process.stderr))
    with contextlib.suppress(ProcessLookupError):
        if group and (process.returncode is None or not is_read):
            group.kill()
        elif process.returncode is None:
            process.kill()
    if process.stdin and process.stdin.transport.get_write_buffer_size():
        process.stdin.transport.abort()
    for pipe in filter(None, map(transport.get_pipe_transport, range(3))):
        pipe.close()
    await process.wait()


async def run_program(
    *argv: str,
    stdin: bytes | None = None,
    timeout_seconds: float = TIMEOUT_SECONDS,
    env: Mapping[str, str] | None = None,
    own_group: bool = False,
) -> Outcome:
    """Run a program to completion, whatever its exit code. It is killed on cancellation or timeout.

    ``env`` is added to this process's environment. With ``own_group`` the program has no terminal, and its children are
    killed with it. A child that keeps its output open is waited for until the timeout, and no longer.

    Raises:
        OSError: it cannot be started; TimeoutError if it timed out.

    """
    async with started_program(
        *argv,
        own_group=own_group,
        # No pipe where there is nothing to say: writing to a program that has ended already is an error.
        stdin=asyncio.subprocess.DEVNULL if stdin is None else asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, **env} if env else None,
    ) as process:
        try:
            async with asyncio.timeout(timeout_seconds):
                out, err = await process.communicate(stdin)
        except TimeoutError:
            raise TimeoutError(f"{' '.join(argv)} took longer than {timeout_seconds:.0f} s") from None
    return Outcome(process.returncode or 0, out, err)


async def output_of(*argv: str, stdin: bytes | None = None, timeout_seconds: float = TIMEOUT_SECONDS) -> bytes:
    """Run a program and return its standard output.

    Raises:
        ProgramError: it is missing, failed or timed out.

    """
    try:
        outcome = await run_program(*argv, stdin=stdin, timeout_seconds=timeout_seconds)
    except TimeoutError as error:
        raise ProgramError(str(error)) from error
    except OSError as error:
        raise ProgramError(f"{argv[0]} cannot be run: {error.strerror}") from error
    if outcome.code:
        raise ProgramError(f"{' '.join(argv)}: {outcome.err.decode(errors='replace').strip()}")
    return outcome.out

"""Running external programs asynchronously, without leaving child processes behind."""

import asyncio
import contextlib
import os
import shutil
import signal
from collections.abc import Mapping
from dataclasses import dataclass

from sextant.foundation.errors import SextantError

# Long enough for a loaded machine; a program that takes longer hangs.
TIMEOUT_SECONDS = 120.0


# An ordinary user's PATH may leave out where these programs are.
_SYSTEM_DIRECTORIES = ("/usr/local/sbin", "/usr/sbin", "/sbin")


def search_path() -> str:
    """Return $PATH extended by the directories of system binaries."""
    return os.pathsep.join([os.environ.get("PATH", ""), *_SYSTEM_DIRECTORIES])


def find_program(name: str) -> str:
    """Return the program's absolute path, "" if it is not installed."""
    return shutil.which(name, path=search_path()) or ""


class ProgramError(SextantError):
    """An external program is missing, failed or timed out. The message is its error output, if any."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of running an external program."""

    code: int
    out: bytes
    err: bytes


async def run_program(
    *argv: str,
    stdin: bytes | None = None,
    timeout_seconds: float = TIMEOUT_SECONDS,
    env: Mapping[str, str] | None = None,
    own_group: bool = False,
) -> Outcome:
    """Run a program to completion, whatever its exit code. It is killed on cancellation or timeout.

    ``env`` is added to this process's environment. With ``own_group`` the program has no terminal, and its children are
    killed with it; else a child that holds its output open delays the return.

    Raises:
        OSError: it cannot be started; TimeoutError if it timed out.

    """
    process = await asyncio.create_subprocess_exec(
        *argv,
        # No pipe where there is nothing to say: writing to a program that has ended already is an error.
        stdin=asyncio.subprocess.DEVNULL if stdin is None else asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, **env} if env else None,
        start_new_session=own_group,
    )
    try:
        async with asyncio.timeout(timeout_seconds):
            out, err = await process.communicate(stdin)
    except BaseException as problem:
        if own_group:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        elif process.returncode is None:
            process.kill()
        await process.wait()
        if isinstance(problem, TimeoutError):
            raise TimeoutError(f"{' '.join(argv)} took longer than {timeout_seconds:.0f} s") from None
        raise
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

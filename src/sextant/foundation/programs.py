"""System programs, run to their end without blocking the event loop, and never left behind."""

import asyncio
import os
import shutil
from collections.abc import Mapping
from dataclasses import dataclass

from sextant.foundation.errors import SextantError

# Long enough for a loaded machine; a program that takes longer hangs.
TIMEOUT_SECONDS = 120.0


# An ordinary user's PATH may leave out where these programs are.
_SYSTEM_DIRECTORIES = ("/usr/local/sbin", "/usr/sbin", "/sbin")


def search_path() -> str:
    """$PATH with the directories of system programs."""
    return os.pathsep.join([os.environ.get("PATH", ""), *_SYSTEM_DIRECTORIES])


def find_program(name: str) -> str:
    """Return the program's absolute path, "" if it is not installed."""
    return shutil.which(name, path=search_path()) or ""


class ProgramError(SextantError):
    """A program is missing, failed, or took too long; the text is its own where it said anything."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How a program ended."""

    code: int
    out: bytes
    err: bytes


async def run_program(
    *argv: str,
    stdin: bytes | None = None,
    timeout_seconds: float = TIMEOUT_SECONDS,
    env: Mapping[str, str] | None = None,
) -> Outcome:
    """Run a program to its end, whatever its exit code. It is killed when this is cancelled or takes too long.

    ``env`` is added to the environment of this process.

    Raises:
        OSError: it cannot be run; TimeoutError when it took too long.

    """
    process = await asyncio.create_subprocess_exec(
        *argv,
        # No pipe where there is nothing to say: writing to a program that has ended already is an error.
        stdin=asyncio.subprocess.DEVNULL if stdin is None else asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, **env} if env else None,
    )
    try:
        async with asyncio.timeout(timeout_seconds):
            out, err = await process.communicate(stdin)
    except BaseException as problem:
        if process.returncode is None:
            process.kill()
            await process.wait()
        if isinstance(problem, TimeoutError):
            raise TimeoutError(f"{' '.join(argv)} took longer than {timeout_seconds:.0f} s") from None
        raise
    return Outcome(process.returncode or 0, out, err)


async def output_of(*argv: str, stdin: bytes | None = None, timeout_seconds: float = TIMEOUT_SECONDS) -> bytes:
    """What a program that must succeed prints.

    Raises:
        ProgramError: it is missing, failed, or took too long.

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

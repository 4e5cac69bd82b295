"""The counterparts of ``programs.run_program`` and ``output_of`` for code outside an event loop."""

import subprocess
from pathlib import Path
from typing import Any

from sextant._shared.foundation.platform.processes import command_line
from sextant._shared.foundation.programs import TIMEOUT_SECONDS, ProgramError


def run_blocking(
    *argv: str | Path, timeout_seconds: float | None = TIMEOUT_SECONDS, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run a program with the ``options`` of ``subprocess.run``, and capture its output as text.

    Raises OSError if it cannot be started, and TimeoutError once it has been killed for taking too long.
    """
    try:
        return subprocess.run(  # noqa: S603 - no shell
            command_line(argv, options.get("env")),
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
            timeout=timeout_seconds,
            **options,
        )
    except subprocess.TimeoutExpired as error:
        raise TimeoutError(f"{argv[0]}: not done after {timeout_seconds:g} s") from error


def blocking_output(*argv: str | Path, **options: Any) -> str:
    """Return the standard output of ``run_blocking``. Raises ProgramError if it is missing, fails or times out."""
    try:
        done = run_blocking(*argv, **options)
    except OSError as error:
        raise ProgramError(str(error)) from error
    if done.returncode:
        command = " ".join([Path(argv[0]).name, *map(str, argv[1:])])
        raise ProgramError(f"{command}: {done.stderr.strip() or f'exit code {done.returncode}'}")
    return done.stdout

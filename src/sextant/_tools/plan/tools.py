"""Runs programs such as helm and git on untrusted input: within limits, and without the user's credentials."""

import asyncio
import os
import sys
from collections.abc import Callable, Coroutine, Hashable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE
from tempfile import TemporaryFile
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.programs import Outcome, started_program
from sextant._tools.plan.changes.programs import find_program

if sys.platform == "linux":
    import resource

DEADLINE_SECONDS = 300
_MAX_OUTPUT_BYTES = 100 << 20
_MAX_MEMORY_BYTES = 4 << 30
_MAX_WRITTEN_BYTES = 1 << 30
_MAX_PROCESSES = 8
_INHERITED = frozenset(
    {"PATH", "SYSTEMROOT", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR", "GIT_SSL_CAINFO"}
)


class UnavailableError(SextantError):
    """Something cannot be rendered or evaluated here, though the cluster may manage. It is reported as not checked."""


class Tools:
    """The scratch folder, the processes and the memoized work of one plan."""

    def __init__(self, work: Path) -> None:
        self.work = work.resolve()
        self.home = self.work / "home"
        self.home.mkdir(parents=True, exist_ok=True)
        self._processes = asyncio.Semaphore(min(os.cpu_count() or 1, _MAX_PROCESSES))
        self._tasks: dict[Hashable, asyncio.Task[Any]] = {}

    async def once[T](self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Give all callers with this key the result, or the error, of one run of ``work``."""
        if key not in self._tasks:
            self._tasks[key] = asyncio.create_task(work())
        result: T = await asyncio.shield(self._tasks[key])
        return result

    async def close(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def run(
        self, program: str, arguments: Sequence[str], *, stdin: bytes = b"", env: Mapping[str, str] | None = None
    ) -> Outcome:
        """Run a program to its end. Raises UnavailableError past a limit, and PlanError if it is not installed."""
        argv = [str(Path.cwd() / find_program(program)), *arguments]
        try:
            async with self._processes, asyncio.timeout(DEADLINE_SECONDS):
                return await self._run(argv, stdin, {**self._environment(), **(env or {})})
        except TimeoutError:
            raise UnavailableError(f"{program} did not finish in {DEADLINE_SECONDS} seconds") from None
        except (OSError, ValueError) as error:
            raise UnavailableError(f"cannot run {program}: {error}") from error

    async def _run(self, argv: Sequence[str], stdin: bytes, env: Mapping[str, str]) -> Outcome:
        with TemporaryFile(dir=self.work) as given, TemporaryFile(dir=self.work) as errors:
            given.write(stdin)
            given.seek(0)
            async with started_program(
                *argv, own_group=True, stdin=given, stdout=PIPE, stderr=errors, env=env, cwd=self.home
            ) as process:
                _limit(process.pid)
                assert process.stdout is not None
                output = bytearray()
                while piece := await process.stdout.read(1 << 20):
                    output += piece
                    if len(output) > _MAX_OUTPUT_BYTES:
                        raise UnavailableError(f"{Path(argv[0]).name} printed more than {_MAX_OUTPUT_BYTES >> 20} MiB")
                code = await process.wait()
            errors.seek(0)
            return Outcome(code, bytes(output), errors.read(1 << 20))

    def _environment(self) -> dict[str, str]:
        return {
            **{name: value for name, value in os.environ.items() if name.upper() in _INHERITED},
            **dict.fromkeys(("HOME", "USERPROFILE", "APPDATA", "TMPDIR", "TEMP"), str(self.home)),
            "HELM_NO_PLUGINS": "1",
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_ALLOW_PROTOCOL": "none",
        }


def resource_limits() -> dict[int, int]:
    """Return the bounds of a process's memory and files, and of its CPU time, which ends it if this one is killed."""
    limits: dict[int, int] = {}
    if sys.platform == "linux":
        limits = {
            resource.RLIMIT_DATA: _MAX_MEMORY_BYTES,
            resource.RLIMIT_FSIZE: _MAX_WRITTEN_BYTES,
            resource.RLIMIT_CPU: DEADLINE_SECONDS,
        }
    return limits


def _limit(pid: int) -> None:
    if sys.platform == "linux":
        for kind, limit in resource_limits().items():
            with suppress(ProcessLookupError, PermissionError):  # it has ended, or has a lower limit
                resource.prlimit(pid, kind, (limit, limit))

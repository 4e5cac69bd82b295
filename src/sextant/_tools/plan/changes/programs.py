"""Running the user's kubectl or helm, in an environment that leads to no cluster but the copy."""

import asyncio
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from sextant._shared.foundation.children.processes import started, temporary_directory
from sextant._shared.foundation.platform.launchers import temporary_variables
from sextant._shared.foundation.platform.processes import which
from sextant._shared.kube.client.kubeconfig import Kubeconfig, write
from sextant._tools.plan.model import PlanError

TEMPORARY_PREFIX = "sextant-plan-"
_DEADLINE_MINUTES = 15
_MEMORY = "/dev/shm"  # noqa: S108 - only for files without a name
_CLUSTER_VARIABLES = ("KUBE", "HELM_KUBE", "HELM_DRIVER_", "HELM_NAMESPACE", "HELM_DEBUG", "POD_NAMESPACE")


@dataclass(frozen=True, slots=True)
class Exit:
    """How a program ended. ``output`` is stdout and stderr, and may quote Secrets."""

    code: int
    output: str

    @property
    def error(self) -> str:
        """The output from the first error on, as one line."""
        lines = self.output.splitlines()
        first = next((number for number, line in enumerate(lines) if line.lower().startswith("error")), 0)
        text = " ".join(" ".join(lines[first:]).split()).removeprefix("Error: ").removeprefix("error: ")
        return text.removeprefix("UPGRADE FAILED: ") or f"it exited with code {self.code}"


def find_program(name: str) -> str:
    if path := which(name):
        return path
    raise PlanError(f"{name} is not on PATH; plan runs it to make the change on the copy")


def read_input(name: str) -> bytes:
    """Read a file or a pipe that the user has named; ``-`` is standard input."""
    try:
        return sys.stdin.buffer.read() if name == "-" else Path(name).read_bytes()
    except OSError as error:
        raise PlanError(f"cannot read {name}: {error.strerror}") from error


def flags(**options: str | bool | Sequence[str]) -> list[str]:
    """Format the options that are set as ``--name=value``, so that no value is read as a flag of its own."""
    return [
        f"--{name.replace('_', '-')}={'true' if value is True else value}"
        for name, given in options.items()
        for value in ([given] if isinstance(given, str | bool) else given)
        if value
    ]


async def run(program: str, arguments: Sequence[str], kubeconfig: Kubeconfig | None = None, stdin: bytes = b"") -> Exit:
    """Run a program to its end. Its processes and temporary files outlive neither this call nor this process.

    Raises:
        PlanError: it is missing, or has not ended by the deadline.

    """
    argv = [find_program(program), *arguments]
    with temporary_directory(TEMPORARY_PREFIX) as directory, _unnamed_file() as given, _unnamed_file() as output:
        write(directory / "kubeconfig", kubeconfig or Kubeconfig())
        given.write(stdin)
        given.seek(0)
        async with started(argv, _environment(directory), output, stdin=given.fileno()) as child:
            try:
                code = await asyncio.wait_for(child.wait(), _DEADLINE_MINUTES * 60)
            except TimeoutError:
                raise PlanError(f"{program} {arguments[0]} did not finish in {_DEADLINE_MINUTES} minutes") from None
        output.seek(0)
        return Exit(code, output.read().decode(errors="replace"))


def _environment(directory: Path) -> dict[str, str]:
    # Proxies stay, for charts and remote bases: Go never uses one for a loopback address.
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(_CLUSTER_VARIABLES)},
        "KUBECONFIG": str(directory / "kubeconfig"),
        "KUBECACHEDIR": str(directory / "cache"),
        "KUBERC": "off",
        **temporary_variables(directory),
        "HELM_BURST_LIMIT": "10000",
        "HELM_QPS": "10000",
    }


def _unnamed_file() -> IO[bytes]:
    """Open a file without a name, in memory where the system can."""
    return tempfile.TemporaryFile(dir=_MEMORY if sys.platform == "linux" and os.access(_MEMORY, os.W_OK) else None)

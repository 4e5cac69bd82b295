"""The OCI runtime's command line, called without blocking the event loop."""

import contextlib
import copy
import logging
import tempfile
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.programs import run_program
from sextant._shared.images.oci.platform import Platform
from sextant._systems.containers.runtime.errors import (
    CRIError,
    InternalError,
    InvalidArgumentError,
    NotFoundError,
    UnimplementedError,
)
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks
from sextant._systems.containers.runtime.tasks.crun_errors import in_words_of_runc

logger = logging.getLogger("sextant.runtime.runc")


class Runc:
    """A runtime handler (plug-in type ``runtime``): a runc-compatible binary and its state directory.

    For ``create`` and ``exec`` this only builds the command line. The pod's monitor runs it, because the resulting
    process must be the monitor's child.
    """

    platforms: tuple[Platform, ...] = ()
    """The image platforms that this runtime handler can run in addition to the host's."""
    is_native = True
    """Whether containers are host processes, with real host pids and namespaces that can be joined."""

    def __init__(self, binary: str, root: Path) -> None:
        self.binary = binary
        self._root = root
        self._deleting = KeyedLocks()
        root.mkdir(parents=True, exist_ok=True, mode=0o700)

    @property
    def is_installed(self) -> bool:
        """Whether the handler can still be used. Only one that was found, and not configured, may go away."""
        return True

    def adapt(self, spec: dict[str, Any]) -> dict[str, Any]:
        """Adjust a container's OCI spec for this handler."""
        return spec

    def prepare(self, bundle: Path) -> None:
        """Make the last changes to the bundle of a pod's container, whose mounts are all in place now."""

    def relocated(self, binary: str, root: Path) -> Runc:
        """Return a copy of this handler that runs ``binary`` with the state directory ``root``."""
        other = copy.copy(self)
        vars(other).update(binary=binary, _root=root)
        return other

    async def command(self, verb: str, *arguments: str) -> bytes:
        """Run a command of the OCI runtime that the CRI does not need, such as ``pause``, and return its output."""
        if not self.is_native:
            raise UnimplementedError(f"{verb} for a container of {self.binary}")
        outcome = await run_program(*self._argv(None, verb, *arguments))
        if outcome.code:
            raise InternalError(f"OCI runtime {verb} failed: {outcome.err.decode(errors='replace').strip()}")
        return outcome.out

    def _argv(self, log: Path | None, *rest: str) -> list[str]:
        log_flags = ["--log", str(log), "--log-format", "json"] if log else []
        return [self.binary, "--root", str(self._root), *log_flags, *rest]

    def create_argv(self, container: str, bundle: Path, console: Path | None) -> list[str]:
        socket = ["--console-socket", str(console)] if console else []
        pid_file = str(bundle / "init.pid")
        return self._argv(
            bundle / "runc.log", "create", "--bundle", str(bundle), "--pid-file", pid_file, *socket, container
        )

    def run_argv(self, container: str, bundle: Path) -> list[str]:
        return self._argv(None, "run", "--bundle", str(bundle), container)

    def exec_argv(self, container: str, process: Path, pid_file: Path, log: Path, console: Path | None) -> list[str]:
        socket = ["--console-socket", str(console)] if console else []
        files = ["--process", str(process), "--pid-file", str(pid_file)]
        return self._argv(log, "exec", "--detach", *files, *socket, container)

    async def start(self, container: str, bundle: Path) -> None:
        outcome = await run_program(*self._argv(bundle / "runc.log", "start", container))
        if outcome.code:
            raise runtime_error("start", bundle / "runc.log", outcome.err)

    async def delete(self, container: str) -> None:
        """Run ``runc delete``, killing any remaining processes. An unknown container is ignored."""
        async with self._deleting.hold(container):
            if not (self._root / container).exists():
                return
            outcome = await run_program(*self._argv(None, "delete", "--force", container))
            if not outcome.code or b"does not exist" in outcome.err:
                return
            problem = f"runc delete: {outcome.err.decode(errors='replace').strip()}"
            if not _is_torn(self._root / container / "state.json"):
                raise InternalError(problem)
            logger.warning("container=%s its state is damaged and is discarded: %s", container, problem)
            self.discard(container)

    def discard(self, container: str) -> None:
        """Delete a container's state without running the OCI runtime: its processes are known to be gone."""
        with contextlib.suppress(FileNotFoundError):
            remove_tree(self._root / container)

    async def update(self, container: str, resources: dict[str, Any]) -> None:
        """Change a container's limits. They go through a file, as crun cannot read them from standard input."""
        with tempfile.NamedTemporaryFile(dir=self._root, prefix=".resources-", buffering=0) as file:
            file.write(orjson.dumps(resources))
            outcome = await run_program(*self._argv(None, "update", "--resources", file.name, container))
        if outcome.code:
            raise InvalidArgumentError(f"runc update: {outcome.err.decode(errors='replace').strip()}")

    async def state(self, container: str) -> dict[str, Any]:
        outcome = await run_program(*self._argv(None, "state", container))
        if outcome.code:
            raise NotFoundError(f"runc state {container}: {outcome.err.decode(errors='replace').strip()}")
        document: dict[str, Any] = orjson.loads(outcome.out)
        return document

    async def list_ids(self) -> list[str]:
        return [path.name for path in self._root.iterdir() if not path.name.startswith(".")]

    async def version(self) -> str:
        outcome = await run_program(self.binary, "--version")
        first = outcome.out.decode(errors="replace").splitlines()
        return first[0].split()[-1] if first else "unknown"


def _is_torn(state_file: Path) -> bool:
    """Whether a power loss truncated runc's state file, which runc does not fsync. runc then fails every command."""
    try:
        orjson.loads(state_file.read_bytes())
    except orjson.JSONDecodeError:
        return True
    except FileNotFoundError:
        return False
    return False


def runtime_error(action: str, log: Path, fallback: bytes | str) -> CRIError:
    """Build the error for a failed runc ``action`` from the last message in runc's ``log`` file.

    Without one, ``fallback`` is used. runc's message is kept verbatim, since users search for that text.
    """
    text = fallback.decode(errors="replace") if isinstance(fallback, bytes) else fallback
    if log.exists():
        for line in reversed(log.read_bytes().splitlines()):
            entry = orjson.loads(line) if line.startswith(b"{") and line.endswith(b"}") else {}
            if entry.get("level") in ("error", "fatal"):
                text = str(entry.get("msg", ""))
                break
    text = in_words_of_runc(text.strip(), log.parent)
    message = f"failed to {action} task: OCI runtime {action} failed: {text}: unknown"
    return InvalidArgumentError(message) if "no such file or directory" in text else InternalError(message)

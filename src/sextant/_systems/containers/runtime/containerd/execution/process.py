"""A task's init or exec process, and the daemon's side of its monitor."""

import asyncio
import contextlib
import logging
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import orjson

from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError, NotFoundError
from sextant._systems.containers.runtime.monitor.process import write_whole
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorGoneError, MonitorLauncher, MonitorLink
from sextant._systems.containers.runtime.tasks.runc import runtime_error

CREATED, RUNNING, PAUSED, STOPPED = "CREATED", "RUNNING", "PAUSED", "STOPPED"
KILLED = 128 + signal.SIGKILL
_NEVER = {"seconds": -62135596800}  # Go's zero time

logger = logging.getLogger("sextant.runtime.containerd")


class Process:
    """A process with its files in ``directory``. An init process has its container's id."""

    def __init__(self, id_: str, directory: Path) -> None:
        self.id = id_
        self.directory = directory
        self.stdio: JSONObject = {}
        self.status = CREATED
        self.pid = 0
        self.ended = asyncio.Event()
        """Set when it has exited, or will never run."""
        self.starting = asyncio.Lock()
        """Held during the start, so that the exit is reported after it."""
        self._exit: JSONObject = {"exitStatus": 0, "exitedAt": _NEVER}
        self._is_stdin_closed = False
        self._link = MonitorLink(directory)

    def describe(self) -> JSONObject:
        """Return the fields of the ``Process`` message, of which most responses and events have a subset."""
        return {"id": self.id, "pid": self.pid, "status": self.status, **self.stdio, **self._exit}

    def save(self, request: JSONMapping) -> None:
        self.stdio = {name: request[name] for name in ("stdin", "stdout", "stderr", "terminal")}
        self.directory.mkdir(mode=0o700, exist_ok=True)
        write_whole(str(self.directory / "stdio.json"), orjson.dumps(self.stdio))

    async def load(self) -> None:
        """Find out, after a restart of the daemon, whether the process was created. If not, ``pid`` stays 0."""
        self.stdio = read_json(self.directory / "stdio.json") or {}
        try:
            self.pid = (await self._link.request("list"))["pid"]
        except MonitorGoneError:
            self.pid = read_json(self.pid_file) or 0

    @property
    def pid_file(self) -> Path:
        return self.directory / "init.pid"

    @property
    def log(self) -> Path:
        return self.directory / "runc.log"

    async def start_monitor(self, launcher: MonitorLauncher) -> int:
        return await launcher.start(self.directory, {"sandbox": self.id, "single": True})

    def console(self, monitor_pid: int) -> Path | None:
        return Path(f"/proc/{monitor_pid}/cwd/console.sock") if self.stdio["terminal"] else None

    async def run(self, action: str, argv: list[str], namespace: str, owner: Sequence[int]) -> None:
        """Have the monitor run the OCI runtime's ``action``. The process's pipes belong to the ids ``owner``."""
        streams = self.stdio | self._outputs(namespace)
        reply = await self._link.request(
            "run", id=self.id, argv=argv, pidFile=str(self.pid_file), owner=owner, **streams
        )
        if "error" in reply:
            raise runtime_error(action, self.log, reply["error"])
        self.pid = reply["pid"]
        if self._is_stdin_closed:
            await self.close_stdin()

    def _outputs(self, namespace: str) -> JSONObject:
        """Translate ``stdout``, which is the path of a FIFO or a log URI, for the monitor."""
        uri = urlsplit(self.stdio["stdout"])
        path = Path(unquote(uri.path))
        if not uri.scheme:
            return {"outputs": [self.stdio["stdout"], self.stdio["stderr"]], "logger": None}
        if uri.scheme not in ("file", "binary", "binary-v2"):
            raise InvalidArgumentError(f"unknown STDIO scheme {uri.scheme}")
        if uri.netloc or not path.is_absolute():
            raise InvalidArgumentError(f"log URI {uri.geturl()} must have an absolute path")
        if uri.scheme == "file":
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o644)
            return {"outputs": [str(path), str(path)], "logger": None}
        arguments = [word for pair in parse_qsl(uri.query, keep_blank_values=True) for word in pair]
        program = {
            "argv": [str(path), *arguments],
            "env": {"CONTAINER_ID": self.id, "CONTAINER_NAMESPACE": namespace},
            "confirms": uri.scheme == "binary-v2",
        }
        return {"outputs": [], "logger": program}

    async def monitored_exit(self) -> JSONObject | None:
        """Wait for the exit, and return it as the monitor recorded it; None if the monitor died first."""
        with contextlib.suppress(MonitorGoneError), contextlib.closing(await self._link.open("subscribe")) as talk:
            while state := await talk.line():
                if state["exit"]:
                    return dict(state["exit"])
        return self.recorded_exit()

    def recorded_exit(self) -> JSONObject | None:
        recorded: JSONObject | None = read_json(self.directory / "exit.json")
        return recorded

    def set_exited(self, code: int, at_ns: int) -> None:
        self.status = STOPPED
        self._exit = {"exitStatus": code, "exitedAt": timestamp_ns(at_ns)}
        self.ended.set()

    async def signal(self, number: int) -> None:
        if not self.pid:
            raise FailedPreconditionError("process not created")
        if self.status == STOPPED or not (await self._link.request("signal", id=self.id, signal=number)).get("ok"):
            raise NotFoundError("process already finished")

    async def resize(self, height: int, width: int) -> None:
        if self.pid and self.stdio:
            await self._link.request("resize", height=height, width=width)

    async def close_stdin(self) -> None:
        self._is_stdin_closed = True
        if self.pid and self.stdio:
            await self._link.request("close_stdin")

    async def stop_monitor(self) -> None:
        """Kill the process if it still runs, and end its monitor once the output has been delivered."""
        async with self.starting:
            if not self.pid:
                self.ended.set()
        with contextlib.suppress(MonitorGoneError):
            await self._link.request("signal", id=self.id, signal=signal.SIGKILL)
            await self.ended.wait()
            await self._link.request("shutdown")
        with contextlib.suppress(FileNotFoundError):
            if complaints := (self.directory / "monitor.log").read_text(errors="replace"):
                logger.warning("process=%s its monitor reported: %s", self.id, complaints.strip())

    async def remove(self) -> None:
        await self.stop_monitor()
        remove_path(self.directory)


def timestamp_ns(nanoseconds: int) -> JSONObject:
    return {"seconds": nanoseconds // 10**9, "nanos": nanoseconds % 10**9}


def read_json(path: Path) -> Any:
    """Return a file's value; None if it was not written, or was torn by a power cut."""
    try:
        return orjson.loads(path.read_bytes())
    except FileNotFoundError, orjson.JSONDecodeError:
        return None

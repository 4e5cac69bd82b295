"""The pod monitor's state for one container."""

from typing import Any, Protocol

from sextant._systems.containers.runtime.monitor.log import Log


class Follower(Protocol):
    """A client attached to a container, which receives a copy of its output."""

    def frame(self, stream: int, data: bytes) -> None: ...

    def finish(self) -> None: ...

    def watch(self) -> None: ...


class Container:
    """The pod monitor's state for one container: its stdio while it runs, and its exit status afterwards."""

    def __init__(self, request: dict[str, Any]) -> None:
        self.id: str = request["id"]
        self.tty: bool = request.get("tty", False)
        self.stdin_once: bool = request.get("stdinOnce", False)
        self.exit_file: str = request["exitFile"]
        self.oom_file: str = request.get("oomFile", "")
        self.pid = 0
        self.exit: dict[str, Any] | None = None
        self.kill_sent = False
        self.log = Log(request.get("logPath", ""), *request.get("logLimits", ()))
        self.outputs: dict[int, int] = {}  # fd -> stream
        self.stdin = -1
        self.stdin_buffer = b""
        self.stdin_closing = False
        self.clients: list[Follower] = []
        self.awaited: set[Follower] = set()
        """The lossless clients that are behind. The output is not read while there are any."""

    def describe(self) -> dict[str, Any]:
        return {"pid": self.pid, "exit": self.exit, "tty": self.tty, "lostLogBytes": self.log.lost}

    def read_oom_kills(self) -> int:
        try:
            with open(self.oom_file, encoding="ascii") as file:  # noqa: PTH123 - pathlib costs this process memory
                values = dict(line.split() for line in file if len(line.split()) == 2)
        except OSError:
            return 0
        return int(values.get("oom_kill", "0"))

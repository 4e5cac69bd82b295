"""The monitor of a single process, init or exec, that was started through containerd's API.

With nobody else to serve, ``run`` and ``shutdown`` block. So a restarted daemon never sees either of them half done.
"""

import json
import os
import time
from typing import Any

from sextant._systems.containers.runtime.monitor.client import Client
from sextant._systems.containers.runtime.monitor.loop import Monitor
from sextant._systems.containers.runtime.monitor.process import (
    exit_code,
    listen_for_console,
    read_pid,
    receive_console,
    spawn,
    write_whole,
)
from sextant._systems.containers.runtime.monitor.stdio import Stdio


class ProcessMonitor(Monitor):
    """Is the parent of one process, copies its stdio, and records its exit in ``exit.json``."""

    def __init__(self, directory: str) -> None:
        super().__init__(directory, pause_pid=0)
        self._pid = 0
        self._exit: dict[str, int] | None = None
        self._stdio: Stdio | None = None

    def _listing(self) -> dict[str, Any]:
        return {"pid": self._pid, "exit": self._exit}

    def op_run(self, client: Client, request: dict[str, Any]) -> None:
        """Handle ``run``: run the OCI runtime's ``create`` or ``exec``, and adopt the process that it leaves."""
        self._stdio = Stdio(request)
        console = listen_for_console(f"{self.directory}/console.sock") if request["terminal"] else None
        os.chdir(self.directory)  # the OCI runtime finds the console socket at the short path /proc/PID/cwd
        _, status = os.waitpid(spawn(request["argv"], self._stdio.inherited), 0)
        if status:
            client.reply({"error": f"exit status {exit_code(status)}"})
            return
        self._pid = read_pid(request["pidFile"])
        self.execs[request["id"]] = self._pid
        self.watch_child(self._pid, self._on_process_exit)
        self._stdio.start(receive_console(console) if console else -1)
        client.reply(self._listing())

    def _on_process_exit(self, status: int) -> None:
        assert self._stdio is not None
        self.execs.clear()
        self._stdio.on_exit()
        self._exit = {"exitCode": exit_code(status), "finishedAt": time.time_ns()}
        try:
            write_whole(f"{self.directory}/exit.json", json.dumps(self._exit).encode())
        finally:
            self.publish(self._listing())

    def op_resize(self, client: Client, request: dict[str, Any]) -> None:
        if self._stdio:
            self._stdio.resize(request["height"], request["width"])
        client.reply({"ok": True})

    def op_close_stdin(self, client: Client, _: dict[str, Any]) -> None:
        if self._stdio:
            self._stdio.close_stdin()
        client.reply({"ok": True})

    def op_shutdown(self, client: Client, request: dict[str, Any]) -> None:
        if self._stdio:
            self._stdio.drain()
        super().op_shutdown(client, request)

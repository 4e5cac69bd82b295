"""Starting a supervisor again as it was started before: by its systemd unit, or detached with its environment."""

import os
import re
import shlex
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._cluster.supervision.waiting import READY_SECONDS, wait_for_cluster
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import report_progress

_POLL_SECONDS = 0.1
_NOT_INHERITED = ("PYTHON", "VIRTUAL_ENV", "NOTIFY_SOCKET", "WATCHDOG_", "SEXTANT_SUPERVISOR_")
"""Prefixes of the variables that select the old code, or belong to the old process."""


@dataclass(frozen=True, slots=True)
class Detached:
    """Starts the supervisor with ``sextant up --detach``, by default with this process's Python and variables."""

    layout: Layout
    python: str = ""
    environment: Mapping[str, str] | None = None

    @property
    def start_command(self) -> str:
        return to_type("up", "--detach", layout=self.layout)

    def start(self) -> bool:
        """Start the cluster, and return whether it became ready. If not, the reason has been printed."""
        words = ["-P", "-m", "sextant", "up", "--detach", "--data-dir", str(self.layout.root)]
        done = run_blocking(  # uncaptured, a lost terminal or a full disk would end it at its first message
            self.python or sys.executable,
            *words,
            timeout_seconds=None,
            env=self.environment,
            start_new_session=True,  # Ctrl-C would make it stop the systems again
        )
        for line in done.stderr.splitlines():
            if " is running already " not in line:
                report_progress(line)
        return done.returncode == exit_codes.OK


@dataclass(frozen=True, slots=True)
class SystemdUnit:
    """Starts the supervisor through the unit whose main process was ``old_pid``.

    ``systemctl restart`` would stop the pods. The unit leaves them alone if its main process ends by itself.
    """

    layout: Layout
    name: str
    is_user: bool
    old_pid: int

    @property
    def start_command(self) -> str:
        return shlex.join(self._command("start"))

    def start(self) -> bool:
        """Start the cluster, and return whether it became ready. If not, the reason has been printed."""
        self._wait_for(lambda: self.show("MainPID") != str(self.old_pid))  # starting an active unit does nothing
        since = SystemClock().now()
        self._systemctl("start", "--no-block")
        self._wait_for(lambda: supervisor_pid(self.layout) is not None)
        settings = load_settings(self.layout) or ClusterSettings()
        return wait_for_cluster(self.layout, settings, since, lambda: None) == exit_codes.OK

    def require_this_installation(self) -> None:
        """Raise if the unit would start the Python of another environment."""
        found = re.search(r"path=(.*?) ; argv\[\]=.* -m sextant ", self.show("ExecStart"))
        if found and Path(found[1]).parent.resolve() != Path(sys.executable).parent.resolve():
            install = to_type("service", "install", "--name", self.name, layout=self.layout)
            raise SextantError(f"{self.name} starts {found[1]}, not this installation: run '{install}' first")

    def show(self, setting: str) -> str:
        return self._systemctl("show", "--value", f"--property={setting}")

    def _command(self, *words: str) -> list[str]:
        return ["systemctl", *(["--user"] if self.is_user else []), *words, self.name]

    def _systemctl(self, *words: str) -> str:
        done = run_blocking(*self._command(*words), timeout_seconds=None)
        if done.returncode:
            raise SextantError(f"{shlex.join(done.args)} failed: {done.stderr.strip()}")
        return done.stdout.strip()

    def _wait_for(self, condition: Callable[[], bool]) -> None:
        for _ in range(int(READY_SECONDS / _POLL_SECONDS)):
            if condition():
                return
            time.sleep(_POLL_SECONDS)
        raise SextantError(f"{self.name} has not restarted: see '{shlex.join(self._command('status'))}'")


type Launcher = Detached | SystemdUnit


def launcher_of(layout: Layout, pid: int | None) -> Launcher:
    """Return what starts the supervisor ``pid`` again. Raises if its pods would end with it."""
    if pid is None:
        return Detached(layout)
    if pid == 1:
        raise SextantError("this container ends with the supervisor, and its pods with it: replace the container")
    cgroup = re.search(r"(?m)^\d+:(?:name=systemd)?:(.*)/([^/\n]+\.service)$", _read_proc(pid, "cgroup"))
    parent = re.search(r"(?m)^PPid:\s*(\d+)", _read_proc(pid, "status"))
    if cgroup and parent and _read_proc(int(parent[1]), "comm") == "systemd\n" and find_program("systemctl"):
        unit = SystemdUnit(layout, cgroup[2], "/user@" in cgroup[1], pid)
        if unit.show("MainPID") == str(pid):  # else the unit is that of an SSH server or a CI runner
            if unit.show("KillMode") not in ("process", "none"):
                raise SextantError(f"{unit.name} would kill the pods with the supervisor: give it KillMode=process")
            return unit
    return Detached(layout)


def adopt_environment(pid: int) -> None:
    """Take over the supervisor's variables that this process lacks, such as proxies and exporters' credentials."""
    for entry in _read_proc(pid, "environ").split("\0"):
        name, _, value = entry.partition("=")
        if name == "PATH":
            os.environ[name] = os.pathsep.join(dict.fromkeys((*os.get_exec_path(), *value.split(os.pathsep))))
        elif name and not name.startswith(_NOT_INHERITED):
            os.environ.setdefault(name, value)


def _read_proc(pid: int, name: str) -> str:
    try:
        return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes())
    except FileNotFoundError:  # it has ended, or is outside this PID namespace
        return ""

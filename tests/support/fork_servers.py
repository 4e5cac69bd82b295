"""Running a short command warm or cold, and telling which it was."""

import contextlib
import sys
from pathlib import Path

from tests.support.clusters import Cluster, Result, until

LAUNCHER = """
import os, sys
sys.addaudithook(lambda event, arguments: (event, *arguments[:1]) == ("import", "click") and os.mkdir({mark!r}))
from sextant._tools.cli import launch
launch()
"""
COLD = {"SEXTANT_FORK_SERVER": "0"}


class Commands:
    """``sextant`` on a cluster, through a script that leaves a mark if its own process loads the command line."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self._mark = cluster.root / "launcher/cold"
        self._script = cluster.root / "launcher/sextant"
        self._script.parent.mkdir(exist_ok=True)
        self._script.parent.chmod(0o777)
        self._script.write_text(LAUNCHER.format(mark=str(self._mark)))

    @property
    def was_warm(self) -> bool:
        return not self._mark.exists()

    def line(self, words: str, before: str = "") -> list[str]:
        """Return a command line. ``words`` and the program ``before`` it are read by Bash."""
        if self._mark.exists():
            self._mark.rmdir()
        variable = f"SEXTANT_DATA_DIR={self.cluster.data_dir}"
        script = f"cd {self.folder}; {before or 'exec'} {sys.executable} {self._script} {words}"
        return ["env", variable, "bash", "-o", "pipefail", "-c", script]

    def run(self, words: str, before: str = "", **options) -> Result:
        return self.cluster.run(self.line(words, before), **options)

    def both(self, words: str, before: str = "", *, env=None, **options) -> Result:
        """Run a command cold, and then with the server. Return the result, which must be the same."""
        cold = self.run(words, before, env=COLD | (env or {}), **options)
        assert not self.was_warm
        assert self.run(words, before, env=env, **options) == cold
        return cold

    def warm_up(self) -> None:
        until(lambda: self.run("get --help").code == 0 and self.was_warm, what="a command is served")

    def processes(self) -> list[int]:
        """Return the pids of the server and its workers."""
        ending, found = f"fork_server.server\0{self.cluster.data_dir}/run\0".encode(), []
        for entry in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if entry.read_bytes().endswith(ending):
                    found.append(int(entry.parent.name))
        return found

    def workers(self) -> list[int]:
        processes = self.processes()
        return [pid for pid in processes if _parent(pid) in processes]


def state_of(pid: int) -> str:
    return _stat(pid)[0]


def _parent(pid: int) -> int:
    try:
        return int(_stat(pid)[1])
    except FileNotFoundError, ProcessLookupError:
        return 0


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()

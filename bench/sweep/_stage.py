"""A host of its own for one size of a dimension, and the cost of a shell command on it."""

import contextlib
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from bench import CHECKOUT
from bench._machine import command_cost, cpu_of, scratch
from tests.support.docker.buildkit import PROGRAMS
from tests.support.docker.engines import MIRROR, Engine, host
from tests.support.docker.images import write

_TIMEOUT_SECONDS = 1800
_FUNCTIONS = """
exec >/dev/null
up() { sextant up --detach "$@"; }
console() { python "$CLIENTS/_console.py" "$@"; }
api() { python "$CLIENTS/_api.py" "$@"; }
serve() { "$@" >>servers.log 2>&1 </dev/null & echo $! >>servers.pid; }
await() { until "$@" 2>/dev/null; do sleep 0.2; done; }
simulate() {
  serve sextant test "$@" -- sh -c 'ln -s "$KUBECONFIG" "$0" && exec sleep infinity' "$KUBECONFIG"
  await test -e "$KUBECONFIG"
}
"""
_END = """
sextant down || true
[ ! -e servers.pid ] || for pid in $(cat servers.pid); do kill $pid && tail --pid $pid -f /dev/null; done
"""


class Cost(NamedTuple):
    cpu_seconds: float
    """That of the command, and of the servers while it ran."""
    megabytes: float
    """The peak of the command's largest process."""


class Stage:
    """Runs commands in ``folder``, where ``$N`` is the size and ``sextant`` uses a data directory of its own."""

    def __init__(self, engine: Engine, size: int) -> None:
        self._cluster = engine.cluster
        self._network = engine.network_namespace.readlink()
        self.folder = self._cluster.root / "project"
        self.folder.mkdir()
        self._cluster.data_dir.mkdir(mode=0o700)
        write(self._cluster.data_dir / "certs.d/docker.io/hosts.toml", f'server = "http://{MIRROR}"\n'.encode())
        self._variables = {
            "N": str(size),
            "CLIENTS": str(CHECKOUT / "bench/sweep"),
            "REGISTRY": MIRROR,
            "SEXTANT_DATA_DIR": str(self._cluster.data_dir),
            "SEXTANT_FORK_SERVER": "0",
            "HOME": str(self._cluster.root),
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"], str(PROGRAMS)]),
        }

    def run(self, command: str, exit_codes: Collection[int] = (0,)) -> Cost:
        before = self._servers_seconds()
        argv = command_cost("sh", "-ec", f"cd {self.folder}\n{_FUNCTIONS}\n{command}")
        done = self._cluster.run(argv, env=self._variables, timeout=_TIMEOUT_SECONDS)
        if done.code not in exit_codes or (done.code and "error: " in done.err):
            raise RuntimeError(f"{command!r} has ended with {done.code} at {self._variables['N']}: {done.err[-2000:]}")
        servers = sum(seconds - before.get(pid, 0) for pid, seconds in self._servers_seconds().items())
        seconds, megabytes = map(float, done.out.split())
        return Cost(seconds + servers, megabytes)

    def _servers_seconds(self) -> dict[int, float]:
        """Return the CPU time of each process in this host's network."""
        found = {}
        for link in Path("/proc").glob("[0-9]*/ns/net"):
            with contextlib.suppress(OSError):  # it has ended
                if link.readlink() == self._network:
                    pid = int(link.parts[2])
                    found[pid] = cpu_of(pid)
        return found


@contextlib.contextmanager
def stage(size: int) -> Iterator[Stage]:
    with scratch() as root, host(root) as engine:
        made = Stage(engine, size)
        try:
            yield made
        finally:
            made.run(_END)

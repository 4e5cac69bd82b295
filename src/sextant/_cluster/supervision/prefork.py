"""Pre-forked processes for the first start of a cluster's systems. A restart always runs a new interpreter.

They share the time and the memory of their common imports, and each imports its own modules while it waits for its
turn. Sandboxed systems are forked from a separate interpreter, the zygote, which reads nothing of the cluster. So they
inherit neither a secret nor the address layout and hash seed of a privileged process.
"""

import faulthandler
import gc
import json
import logging
import os
import socket
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import NoReturn

from sextant._cluster.sdnotify import DUMP_SIGNAL
from sextant._cluster.supervision.forking import ForkedProcess, become, fork, show_as
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.syscalls import set_child_subreaper
from sextant._shared.foundation.unannotated import import_without_annotations

ZYGOTE_SECONDS = 60.0
ONE_BLAS_THREAD = {"OPENBLAS_NUM_THREADS": "1"}
"""Without it, importing numpy starts a spinning thread for each core, for matrix products that no system needs."""

COMMON_MODULES = (
    *(
        "_tools.cli.main",
        "_tools.cli.commands.run",
        "_tools.cli.registered",
        "_cluster.serve",
        "_shared.kube.client.endpoint",
        "_shared.kube.client.cache.factory",
    ),
    *(
        "_shared.kube.client.events",
        "_shared.foundation.formats.regex",
        "_shared.wire.http.server",
        "_shared.wire.http.h2_requests",
        "_shared.wire.otlp",
    ),
)
PRIVILEGED_MODULES = ("_cluster.wiring.identity", "_cluster.port_table", "_systems.kubernetes.node.net.localports")
SANDBOXED_MODULES = (
    "_cluster.confinement.process",
    "_shared.wire.grpc",
    "_shared.wire.proto.schema",
    "_systems.mesh.ca.authority",
)
OWN_MODULES = {
    "control-plane": (
        *(
            "_cluster.wiring.controlplane",
            "_cluster.bundled.component",
            "_systems.kubernetes.controllers.factory",
            "_systems.kubernetes.scheduler.factory",
        ),
        *("_systems.kubernetes.apiserver.history.extension", "_cluster.addons.pipelines.admission"),
    ),
    "node": ("_cluster.wiring.nodeconfig", "_systems.containers.runtime.factory", "_systems.kubernetes.node.factory"),
    "node-listeners": ("_cluster.wiring.listeners",),
    "metrics": ("_systems.prometheus.factory",),
    # These load while the node tests its network, and until then leave the processor to the control plane.
    "mesh": (),
    "telemetry": (),
    "console": (),
}
"""The systems that are pre-forked, and what each imports ahead: outside its sandbox, and without its environment."""

logger = logging.getLogger("sextant.supervisor")


class Spare:
    """A pre-forked child that waits for its command. It exits if the supervisor ends first."""

    def __init__(self, pid: int, channel: int) -> None:
        self._process = ForkedProcess(pid)
        self._channel = channel

    async def start(self, arguments: Sequence[str], environment: Mapping[str, str]) -> ForkedProcess | None:
        """Have it run ``sextant ARGUMENTS``. Return None if it cannot be told, such as after it was killed."""
        try:
            with socket.socket(fileno=self._channel) as channel:
                channel.setblocking(False)
                channel.sendall(json.dumps([arguments, environment]).encode())
        except OSError as error:
            logger.warning("the pre-forked process %d is not used: %s", self._process.pid, error)
            self._process.kill()
            await self._process.wait()
            return None
        return self._process

    async def discard(self) -> None:
        os.close(self._channel)
        self._process.kill()
        await self._process.wait()


def prefork(privileged: Mapping[str, Path], sandboxed: Mapping[str, Path]) -> dict[str, Spare]:
    """Return spares for systems, which are given with their log files. Where that fails, they start without."""
    spares: dict[str, Spare] = {}
    channels: dict[str, tuple[int, int]] = {}
    try:
        channels |= {name: _channel() for name in (*privileged, *sandboxed)}
        zygote = _start_zygote({name: (str(log), channels[name][1]) for name, log in sandboxed.items()})
        preload((*COMMON_MODULES, *PRIVILEGED_MODULES))
        for name, log_file in privileged.items():
            spares[name] = Spare(_fork_spare(name, log_file, channels[name][1]), channels[name][0])
        if zygote:
            spares |= {name: Spare(pid, channels[name][0]) for name, pid in _adopt(*zygote).items()}
    except (OSError, subprocess.SubprocessError) as error:
        logger.warning("not all systems are pre-forked, so they start more slowly: %s", error)
    set_child_subreaper(False)  # pod monitors must not become the supervisor's children
    for name, (own_end, spares_end) in channels.items():
        os.close(spares_end)
        if name not in spares:
            os.close(own_end)
    return spares


def preload(modules: Iterable[str]) -> None:
    """Import modules of Sextant, and exempt what they make from garbage collection."""
    gc.disable()
    try:
        for module in modules:
            import_module(f"sextant.{module}")
    finally:
        gc.freeze()
        gc.enable()


def _channel() -> tuple[int, int]:
    one, other = socket.socketpair()
    return one.detach(), other.detach()


def _start_zygote(orders: Mapping[str, tuple[str, int]]) -> tuple[subprocess.Popen[bytes], int] | None:
    """Return the zygote and its output. That is a bare descriptor, since a fork would close a file object twice."""
    if not orders:
        return None
    set_child_subreaper(True)  # its children become ours when it exits
    command, channels = [sys.executable, "-P", "-m", __name__, json.dumps(orders)], [end for _, end in orders.values()]
    own_end, its_end = socket.socketpair()
    with own_end, its_end:
        zygote = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=its_end.fileno(), pass_fds=channels)  # noqa: S603 - our own command
        return zygote, own_end.detach()


def _adopt(zygote: subprocess.Popen[bytes], output: int) -> dict[str, int]:
    """Wait for the zygote to exit, and return the pids of its children by system."""
    with zygote, socket.socket(fileno=output) as channel, channel.makefile("rb") as stream:
        channel.settimeout(ZYGOTE_SECONDS)
        try:
            lines = stream.readlines()
        except TimeoutError:
            zygote.kill()
            raise
    if zygote.returncode:
        raise subprocess.CalledProcessError(zygote.returncode, "the zygote")
    return dict(json.loads(lines[-1]))


def _run_zygote(orders: Mapping[str, tuple[str, int]]) -> NoReturn:
    import_without_annotations()
    preload((*COMMON_MODULES, *SANDBOXED_MODULES))
    pids = {name: _fork_spare(name, Path(log_file), channel) for name, (log_file, channel) in orders.items()}
    print(f"\n{json.dumps(pids)}", flush=True)
    os._exit(0)


def _fork_spare(name: str, log_file: Path, channel: int) -> int:
    if pid := fork(log_file, keep=channel):
        return pid
    try:
        show_as(["run", name, f"(loading; see {log_file})"])
        faulthandler.register(DUMP_SIGNAL)
        os.environ.update(ONE_BLAS_THREAD | dict(os.environ))
        preload(OWN_MODULES[name])
        with os.fdopen(channel, "rb") as stream:
            command = stream.read()
        if command:
            become(*json.loads(command))
    except KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)
    except Exception:  # noqa: BLE001 - as an interpreter ends; the handlers further up are the parent's
        sys.excepthook(*sys.exc_info())
        sys.exit(exit_codes.FAILURE)
    sys.exit()


if __name__ == "__main__":
    _run_zygote(json.loads(sys.argv[1]))

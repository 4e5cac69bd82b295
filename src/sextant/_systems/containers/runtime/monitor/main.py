"""The pod monitor's entry point: ``main.py DIRECTORY`` starts one, ``main.py --launcher PARENT`` a fork server."""

import gc
import json
import os
import signal
import socket
import sys
from typing import TYPE_CHECKING

if __name__ == "__main__":  # isolated mode knows no package path
    sys.path.insert(0, __file__.rpartition("/sextant/")[0])

from sextant._shared.foundation.deferred import DeferredModule
from sextant._systems.containers.runtime.monitor.loop import Monitor
from sextant._systems.containers.runtime.monitor.namespaces import LIBC, check, make_namespaces
from sextant._systems.containers.runtime.monitor.process import write_whole

if TYPE_CHECKING:
    from sextant._systems.containers.runtime.monitor import single
else:
    single = DeferredModule("sextant._systems.containers.runtime.monitor.single")

PR_SET_NAME, PR_SET_CHILD_SUBREAPER = 15, 36


def detach(directory: str) -> None:
    """Daemonise: start a new session, drop inherited descriptors, and send stderr to monitor.log."""
    os.setsid()
    null = os.open(os.devnull, os.O_RDWR)
    log = os.open(os.path.join(directory, "monitor.log"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)  # noqa: PTH118
    for target, source in ((0, null), (1, null), (2, log)):
        os.dup2(source, target)
    os.chdir("/")


def serve(directory: str, ready: int) -> None:
    with open(os.path.join(directory, "monitor.json"), encoding="utf-8") as file:  # noqa: PTH118, PTH123
        config = json.load(file)
    check(LIBC.prctl(PR_SET_NAME, f"pod{config['sandbox'][:12]}".encode(), 0, 0, 0), "prctl")
    check(LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), "prctl")
    pause_pid = make_namespaces(config) if config.get("namespaces") else 0
    monitor = single.ProcessMonitor(directory) if config.get("single") else Monitor(directory, pause_pid)
    monitor.listen()
    detach(directory)
    write_whole(os.path.join(directory, "monitor.pid"), str(os.getpid()).encode())  # noqa: PTH118
    os.write(ready, str(os.getpid()).encode())
    os.close(ready)
    monitor.run()


def become_monitor(directory: str, ready: int) -> None:
    """Run the pod monitor of the sandbox ``directory`` and never return.

    Its pid, or the start-up error, is written to the file descriptor ``ready``.
    """
    try:
        serve(directory, ready)
    except BaseException as problem:  # noqa: BLE001 - reported to the starter, or to monitor.log once detached
        try:
            os.write(ready, f"error {type(problem).__name__}: {problem}".encode())
        except OSError:
            sys.stderr.write(f"monitor died: {type(problem).__name__}: {problem}\n")
        os._exit(1)
    os._exit(0)


def launch() -> int:
    """Run the fork server, which forks one pod monitor per request on standard input.

    A request is a directory, with a file descriptor for the reply. Forking is much faster than starting a new
    interpreter, and shares memory.
    """
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    requests = socket.socket(fileno=0)
    requests.setblocking(True)
    gc.freeze()
    while True:
        directory, fds, _, _ = socket.recv_fds(requests, 4096, 1)
        if not directory:
            return 0
        if not os.fork():
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            become_monitor(os.fsdecode(directory), fds[0])
        os.close(fds[0])


def main(directory: str) -> int:
    """Fork the monitor, wait until it is ready, and print its pid or the start-up error."""
    # A starter's event loop may leak descriptors into its children (uvloop's stdio sockets, for one); kept open here
    # for
    # the pod's whole life, they would leave the starter waiting for their end.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    reader, writer = os.pipe()
    if not os.fork():
        os.close(reader)
        become_monitor(directory, writer)
    os.close(writer)
    with os.fdopen(reader, "rb") as answer:
        text = answer.read().decode()
    if text.startswith("error") or not text:
        sys.stderr.write((text or "the monitor died at once") + "\n")
        return 1
    sys.stdout.write(text + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(launch() if sys.argv[1] == "--launcher" else main(sys.argv[1]))

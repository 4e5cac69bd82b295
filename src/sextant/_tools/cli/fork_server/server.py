"""The server: ``python -m MODULE RUN_DIRECTORY``. It ends when its standard input does."""

import codecs
import gc
import os
import select
import signal
import socket
import sys
from importlib import import_module
from pathlib import Path

from sextant._tools.cli.fork_server import fitness, protocol

IDLE_SECONDS = 600.0
MODULES = (
    "cli.main",
    *(f"cli.commands.{name}" for name in ("get", "describe", "logs", "wait", "api_resources", "apply", "delete")),
    *(f"cli.kubectl.{name}" for name in ("get", "describer", "apply", "delete", "podlogs")),
    "cli.commands.compose",
    *(f"compose.commands.{name}" for name in ("ps", "logs", "up", "execute")),
    "compose.containers.executing",
    "project.trust.asking",
    *(f"compose.convergence.{name}" for name in ("creation", "approvals", "cluster.builds", "cluster.services")),
)
"""What the usual commands import from ``_tools``. A worker imports any other module itself."""


def serve(run_directory: Path) -> None:
    imports = fitness.Imports()
    with imports.recording():
        from sextant._tools.cli.fork_server import handshake, worker

        _preload()
    _reset_signals()
    listener = _listen(run_directory / protocol.SOCKET_NAME)
    while select.select([listener.fileno(), 0], [], [], IDLE_SECONDS)[0] == [listener.fileno()]:
        connection, _ = listener.accept()
        if os.fork() == 0:
            listener.close()
            os.setsid()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            if order := handshake.take_order(connection, imports):
                worker.run(order, connection)
            os._exit(0)
        connection.close()


def _preload() -> None:
    gc.disable()
    for module in MODULES:
        import_module(f"sextant._tools.{module}")
    codecs.lookup("idna")
    gc.collect()
    gc.freeze()  # a collection in a fork would copy the shared pages
    gc.enable()


def _reset_signals() -> None:
    """Give signals the handlers of a new process, whatever the supervisor has inherited. Workers need no reaping."""
    for number in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)


def _listen(path: Path) -> socket.socket:
    from sextant._shared.foundation.unix_sockets import short_address

    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    os.umask(0o077)
    with short_address(path) as address:
        listener.bind(address)
    listener.listen()
    return listener


if __name__ == "__main__":
    serve(Path(sys.argv[1]))

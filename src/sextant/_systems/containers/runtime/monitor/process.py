"""Running runc and collecting pids, console descriptors and exit codes."""

import os
import selectors
import signal
import socket

READ_BYTES = 65536
_ENVIRONMENT = dict(os.environb)
_IGNORED = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


def exit_code(status: int) -> int:
    code = os.waitstatus_to_exitcode(status)
    return 128 - code if code < 0 else code


def spawn(argv: list[str], stdio: list[int], env: dict[str, str] | None = None) -> int:
    # what this process ignores, the container would too
    actions = [(os.POSIX_SPAWN_DUP2, fd, number) for number, fd in enumerate(stdio)]
    return os.posix_spawn(argv[0], argv, env or _ENVIRONMENT, file_actions=actions, setsigdef=_IGNORED)


def read_pid(path: str) -> int:
    with open(path, encoding="ascii") as file:  # noqa: PTH123 - pathlib costs this process memory
        return int(file.read())


def read_available(fd: int) -> bytes:
    try:
        return os.read(fd, READ_BYTES)
    except OSError:
        return b""


def has_input(fd: int) -> bool:
    poll = selectors.PollSelector()
    poll.register(fd, selectors.EVENT_READ)
    return bool(poll.select(0))


def write_whole(path: str, data: bytes) -> None:
    temporary = path + ".new"
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        os.write(fd, data)
    finally:
        os.close(fd)
    os.rename(temporary, path)  # noqa: PTH104 - pathlib costs this process memory


def listen_for_console(path: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    directory, name = os.path.split(path)
    os.chdir(directory)
    listener.bind(name)
    os.chdir("/")
    listener.listen(1)
    listener.settimeout(0)
    return listener


def receive_console(listener: socket.socket) -> int:
    """Receive the terminal descriptor from runc's console socket; -1 if none was sent."""
    try:
        connection, _ = listener.accept()
        with connection:
            connection.settimeout(1)
            fds = socket.recv_fds(connection, 4096, 1)[1]
    except OSError:
        return -1
    finally:
        listener.close()
    return fds[0] if fds else -1

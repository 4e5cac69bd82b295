"""The client. Its imports are most of a served command's time, so it uses C modules such as ``_socket``."""

# ruff: noqa: PTH111, PTH123, PTH208, SIM105 - pathlib and contextlib take longer to import than the rest together

import _locale
import _signal  # type: ignore[import-not-found]
import _socket
import marshal
import os
import sys
import time

from sextant._tools.cli.fork_server import protocol

SWITCH_VARIABLE = "SEXTANT_FORK_SERVER"
_ANSWER_SECONDS = 1.0
_STOP_POLL_SECONDS = 0.001
_FORWARDED = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGALRM", "SIGTSTP", "SIGWINCH")
_CREDENTIALS_BYTES = 12


def run_if_served() -> None:
    """Have the fork server run this process's command, and end as that does. Return if the command is yet to run."""
    is_altered = "click" in sys.modules or sys.gettrace() or sys.getprofile()  # by a program that calls us, or a tool
    if os.environ.get(SWITCH_VARIABLE) == "0" or is_altered:
        return
    try:
        descriptors = _open_descriptors()
        connection = _connect()
    except OSError:
        return
    try:
        if pid := _ask(connection, descriptors):
            _follow(connection, pid, descriptors)
    finally:
        connection.close()


def run_directory() -> str:
    """Return ``run`` in ``cluster.layout.default_data_dir()``."""
    if chosen := os.environ.get("SEXTANT_DATA_DIR"):
        return f"{chosen}/run"
    if os.geteuid() == 0:
        return "/var/lib/sextant/run"
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return f"{state}/sextant/run"


def _open_descriptors() -> list[int]:
    numbers = [int(name) for name in os.listdir("/proc/self/fd")]
    return [number for number in numbers if os.access(f"/proc/self/fd/{number}", os.F_OK)]  # not the listing's own


def _connect() -> _socket.socket:
    """Connect to the server. If there is none, ask the supervisor to start it for the next command, and fail."""
    directory = os.open(run_directory(), os.O_PATH | os.O_DIRECTORY)  # its path may be too long for an address
    connection = _socket.socket(_socket.AF_UNIX)
    try:
        connection.settimeout(_ANSWER_SECONDS)
        connection.connect(f"/proc/self/fd/{directory}/{protocol.SOCKET_NAME}")
    except OSError:
        connection.close()
        if os.fstat(directory).st_uid == os.geteuid():
            _wake(f"/proc/self/fd/{directory}/{protocol.WAKE_SOCKET_NAME}")
        raise
    finally:
        os.close(directory)
    return connection


def _wake(address: str) -> None:
    sender = _socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM)
    try:
        sender.sendto(b"\n", _socket.MSG_DONTWAIT, address)
    finally:
        sender.close()


def _ask(connection: _socket.socket, descriptors: list[int]) -> int:
    """Return the worker's pid, or 0 if there is none. Another user's server gets no request, which may hold secrets."""
    credentials = connection.getsockopt(_socket.SOL_SOCKET, _socket.SO_PEERCRED, _CREDENTIALS_BYTES)
    _pid, uid, _gid = memoryview(credentials).cast("I")
    if uid != os.geteuid() or len(descriptors) > protocol.MOST_DESCRIPTORS:
        return 0
    request = marshal.dumps(_request(descriptors))
    try:
        connection.sendall(len(request).to_bytes(protocol.NUMBER_BYTES) + request)
        return int.from_bytes(connection.recv(protocol.NUMBER_BYTES))
    except OSError:
        return 0


def _request(descriptors: list[int]) -> dict[str, object]:
    names = ("encoding", "errors", "line_buffering", "write_through")
    return {
        "interpreter": protocol.interpreter(),
        "argv": sys.argv,
        "path": sys.path,
        "writes_bytecode": not sys.dont_write_bytecode,
        "environment": dict(os.environb),
        "locale": _locale.setlocale(_locale.LC_CTYPE),
        "descriptors": descriptors,
        "streams": [{name: getattr(stream, name) for name in names} for stream in (sys.stdin, sys.stdout, sys.stderr)],
        "ignored_signals": [number for number in _signals() if _signal.getsignal(number) == _signal.SIG_IGN],
    }


def _signals() -> list[int]:
    return [getattr(_signal, name) for name in _FORWARDED]


def _follow(connection: _socket.socket, pid: int, descriptors: list[int]) -> None:
    """Start the worker, and end as it ends. Return if it does not start, or hands the command back."""
    own: list[int] = []
    signals: list[int] = []
    try:
        own += os.pipe()
        own.append(os.open(".", os.O_PATH))
        lifeline, _, folder = own
        rights = b"".join(number.to_bytes(4, sys.byteorder) for number in (lifeline, folder, *descriptors))
        connection.sendmsg([b"\n"], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
    except OSError:
        reply = protocol.HANDED_BACK
    else:
        reply, signals = _forward_signals_until_reply(connection, pid)
    if reply.startswith(protocol.ENDED):
        os._exit(reply[1])
    if reply != protocol.HANDED_BACK:
        _die_as_the_worker(signals)
    for descriptor in own:
        os.close(descriptor)
    for number in signals:
        _signal.raise_signal(number)


def _forward_signals_until_reply(connection: _socket.socket, pid: int) -> tuple[bytes, list[int]]:
    """Return the worker's last message, and the signals that were passed on to it."""
    signals: list[int] = []
    has_lent_terminal = False

    def send(number: int) -> None:
        try:
            os.kill(pid, number)
        except ProcessLookupError:  # it has just ended
            pass

    def forward(number: int, _frame: object) -> None:
        if number == _signal.SIGTSTP:  # the kernel drops it for a process without a terminal
            send(_signal.SIGSTOP)
            if has_lent_terminal:
                _wait_until_stopped(pid)  # or it could still take keys that are meant for the shell
            _raise_unhandled(number)
            if has_lent_terminal:
                _wait_for_foreground()
            send(_signal.SIGCONT)
        elif number == _signal.SIGWINCH:  # it ends no process
            send(number)
        else:
            signals.append(number)
            send(number)

    earlier = {number: _signal.getsignal(number) for number in _signals()}
    for number, handler in earlier.items():
        if handler != _signal.SIG_IGN:
            _signal.signal(number, forward)
    connection.settimeout(None)
    reply = connection.recv(2)
    if reply == protocol.WANTS_TERMINAL:
        _wait_for_foreground()
        has_lent_terminal = True
        reply = _answer(connection, reply)
    if reply == protocol.HANDED_BACK or has_lent_terminal:
        _answer(connection, b"")  # until the worker has ended: its locks are free, and it reads no further key
    for number, handler in earlier.items():
        _signal.signal(number, handler)
    return reply, signals


def _answer(connection: _socket.socket, message: bytes) -> bytes:
    """Send a message, if there is one, and return the worker's next one. That is empty once the worker has ended."""
    try:
        if message:
            connection.sendall(message)
    except ConnectionError:  # it may have sent its last message before
        pass
    try:
        return connection.recv(2)
    except ConnectionError:
        return b""


def _wait_until_stopped(pid: int) -> None:
    """Wait until no thread of a process runs or waits for input. No signal tells that of another's child."""
    try:
        for thread in os.listdir(f"/proc/{pid}/task"):
            while _state_of(f"/proc/{pid}/task/{thread}") in (b"R", b"S"):
                time.sleep(_STOP_POLL_SECONDS)
    except FileNotFoundError, ProcessLookupError:  # it has just ended
        pass


def _state_of(task: str) -> bytes:
    with open(f"{task}/stat", "rb") as file:
        return file.read().rpartition(b") ")[2][:1]


def _wait_for_foreground() -> None:
    """Read no bytes from the terminal, at which the kernel stops a background job until it is in the foreground."""
    try:
        os.read(0, 0)
    except OSError:  # the terminal has hung up, or the job has no shell that could continue it
        pass


def _raise_unhandled(number: int) -> None:
    handler = _signal.signal(number, _signal.SIG_DFL)
    _signal.raise_signal(number)
    _signal.signal(number, handler)


def _die_as_the_worker(signals: list[int]) -> None:
    if signals:
        _raise_unhandled(signals[-1])
    os.write(2, b"error: the process that ran this command has been killed\n")
    os._exit(1)

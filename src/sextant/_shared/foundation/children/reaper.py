"""The reaper: the parent of a command, which kills whatever the command leaves behind.

``unix`` runs this file as a script, so it imports only the standard library. It shares a socket with its
starter. The first line on it describes the command, each further byte is a signal to forward, and end of file means
that the starter is done or dead. The reaper answers with the command's process ID and exits with its exit code.

On Linux, orphans become the reaper's children. macOS hands them to launchd, so there the reaper knows them by a
variable in the environment that they have inherited.
"""

import contextlib
import ctypes
import json
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

NOT_EXECUTABLE = 126
NOT_FOUND = 127
SIGNALLED = 128
_PR_SET_CHILD_SUBREAPER = 36
_POLL_SECONDS = 0.005
_MARK = f"SEXTANT_REAPER_{os.urandom(8).hex()}"


def main(channel: int) -> int:
    """Run the command that arrives on ``channel``, and return its exit code as a shell reports it."""
    with os.fdopen(channel, "rb", closefd=False) as stream:
        line = stream.readline()
    if not line.endswith(b"\n"):
        return SIGNALLED + signal.SIGKILL
    argv, env, group, grace_seconds = json.loads(line)
    if sys.platform == "linux":  # orphans become our children, even those that left the process group
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    else:
        env[_MARK] = "1"
    wakeup = _catch_signals()
    try:
        command = subprocess.Popen(argv, env=env, process_group=group)  # noqa: S603 - the user's own command
    except OSError as error:
        code, message = start_failure(argv[0], error)
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        sys.stderr.write(message)
        return code
    target = command.pid if group else -command.pid
    try:
        os.write(channel, b"%d\n" % command.pid)
        code = _supervise(command.pid, target, channel, wakeup)
        if grace_seconds:
            _terminate_all(channel, grace_seconds)
    except ConnectionError:  # the starter has died
        code = SIGNALLED + signal.SIGKILL
    finally:
        _kill_all(None if group else command.pid)
        if command.poll() is None:  # in case that processes cannot be listed
            _send(command.pid, signal.SIGKILL)
    return code


def start_failure(program: str, error: OSError) -> tuple[int, str]:
    """Return a shell's exit code and message for a program that could not be started."""
    if isinstance(error, FileNotFoundError):
        return NOT_FOUND, f"error: cannot run {program!r}: command not found\n"
    return NOT_EXECUTABLE, f"error: cannot run {program!r}: {error.strerror}\n"


def _catch_signals() -> int:
    """Survive the signals that end a job, and return a descriptor that becomes readable when a child exits."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    for number in (signal.SIGCHLD, signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # the command inherits nohup
            signal.signal(number, lambda *_: None)
    return readable


def _supervise(pid: int, target: int, channel: int, wakeup: int) -> int:
    """Forward signals to ``target`` until the command exits or the channel closes."""
    while (code := _reap().get(pid)) is None:
        if wakeup in select.select([channel, wakeup], [], [])[0]:
            os.read(wakeup, 4096)
        elif received := os.read(channel, 1):
            _send(target, received[0])
        else:
            return SIGNALLED + signal.SIGKILL
    return code if code >= 0 else SIGNALLED - code


def _reap() -> dict[int, int]:
    """Collect the children that have exited, and return their exit codes."""
    codes = {}
    with contextlib.suppress(ChildProcessError):
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            codes[exited[0]] = os.waitstatus_to_exitcode(exited[1])
    return codes


def _terminate_all(channel: int, seconds: float) -> None:
    """Send SIGTERM to every descendant, and wait until they exit, the time is over or the starter intervenes."""
    remaining = [pid for pid in _descendants() if _send(pid, signal.SIGTERM)]
    for _ in range(int(seconds / _POLL_SECONDS)):
        if not remaining or select.select([channel], [], [], _POLL_SECONDS)[0]:
            return
        _reap()
        remaining = [pid for pid in remaining if _send(pid, 0)]


def _kill_all(group: int | None) -> None:
    """Kill a process group and every descendant, and wait until they are gone."""
    remaining = _descendants()
    if group is not None:
        _send(-group, signal.SIGKILL)
    for _ in range(1000):  # a process in uninterruptible sleep must not hold us for ever
        if not [pid for pid in remaining if _send(pid, signal.SIGKILL)]:
            return
        select.select([], [], [], _POLL_SECONDS)
        _reap()
        remaining = _descendants()


def _send(target: int, number: int) -> bool:
    try:
        os.kill(target, number)
    except ProcessLookupError, PermissionError:  # it has exited, or it runs under sudo
        return False
    return True


def _descendants() -> list[int]:
    children: dict[int, list[int]] = {}
    for pid, parent in parents().items():
        children.setdefault(parent, []).append(pid)
    found = children.pop(os.getpid(), [])
    if sys.platform == "darwin":
        found += [int(row[0]) for row in _ps("-Eww", "-o", "command=") if f"{_MARK}=1".encode() in row]
    for pid in found:
        found.extend(children.pop(pid, ()))
    return list(dict.fromkeys(found))


def _ps(*options: str) -> list[list[bytes]]:
    """Return the ID of each process, followed by the words that ``options`` select. Empty if ``ps`` fails."""
    try:
        table = subprocess.run(["/bin/ps", "-A", "-o", "pid=", *options], capture_output=True, check=True).stdout  # noqa: S603
    except OSError, subprocess.CalledProcessError:  # as in a sandbox; the command's group is killed all the same
        return []
    return [row for row in map(bytes.split, table.splitlines()) if row and row[0].isdigit()]


def parents(proc: Path = Path("/proc")) -> dict[int, int]:
    """Return the parent of every process, from ``proc`` or, on a system without it, from ``ps``."""
    if sys.platform == "win32":
        import psutil  # noqa: PLC0415 - no reaper runs there

        return {process.pid: process.info["ppid"] for process in psutil.process_iter(["ppid"])}
    if not (proc / "self/stat").exists():
        return {int(pid): int(parent) for pid, parent in _ps("-o", "ppid=")}
    found = {}
    for process in proc.glob("[0-9]*"):
        with contextlib.suppress(OSError, IndexError):  # it has just exited
            found[int(process.name)] = int((process / "stat").read_bytes().rpartition(b") ")[2].split()[1])
    return found


if __name__ == "__main__":
    sys.exit(main(os.dup(int(sys.argv[1]))))  # select() needs a low descriptor

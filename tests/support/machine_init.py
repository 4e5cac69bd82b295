"""Process 1 of a test machine: mounts its disk, then keeps ``sextant up`` running as the systemd unit does.

Usage: machine_init.py DIRECTORY WATCHDOG_SECONDS ENVIRONMENT_JSON COMMAND...
"""

# ruff: noqa: T201, TID251 - a program of the standard library alone

import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
import uuid
from pathlib import Path


def prepare(directory: Path) -> None:
    (directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
    for command in (
        ["mount", "-o", "loop", directory / "disk.img", directory / "disk"],
        ["mount", "--bind", directory / "boot_id", "/proc/sys/kernel/random/boot_id"],
        ["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", "/dev/shm"],
        ["ip", "link", "set", "lo", "up"],
    ):
        subprocess.run(command, check=True)


def run_once(command: list[str], environment: dict[str, str], notify: socket.socket, watchdog: float) -> int:
    """Return the service's wait status; meanwhile reap orphans, and kill the service if its pings stop."""
    service, deadline = os.posix_spawn(command[0], command, environment), float("inf")
    while True:
        if select.select([notify], [], [], 0.2)[0] and b"WATCHDOG=1" in notify.recv(4096):
            deadline = time.monotonic() + watchdog
        elif time.monotonic() > deadline:
            os.kill(service, signal.SIGKILL)
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == service:
                return ended[1]


def main() -> None:
    assert os.getpid() == 1, "only inside namespaces of its own"
    directory, watchdog, extra, *command = sys.argv[1:]
    prepare(Path(directory))
    notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notify.bind("\0init")
    managed = {"NOTIFY_SOCKET": "@init", "WATCHDOG_USEC": str(int(watchdog) * 10**6)}
    print("booted", flush=True)
    os.dup2(2, 1)
    while run_once(command, os.environ | json.loads(extra) | managed, notify, int(watchdog)):
        select.select([], [], [], 1)
    signal.pause()


if __name__ == "__main__":
    main()

"""A virtual machine under QEMU's software emulation, which runs commands through the QEMU guest agent.

Its network is QEMU's user network with ``restrict=on``: no packet leaves the guest.
"""

import base64
import contextlib
import json
import secrets
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from sextant._shared.foundation.clock import SystemClock
from tests.support.clusters import Result, until
from tests.vm.layers import DIES_WITH_PARENT
from tests.vm.profiles import QEMU, Profile

PATIENCE_SECONDS = 1800
"""The limit of every step: emulation is some 20 times slower than the host, which may be busy."""
_POLL_SECONDS = 1
_SYNC_SECONDS = 15
_MACHINES = {"amd64": ("q35", "ttyS0"), "arm64": ("virt", "ttyAMA0")}
_KERNEL_OPTIONS = (
    "panic=-1",  # QEMU ends, and the test fails at once
    # Work that is slow to emulate, and that no test depends on.
    "quiet mitigations=off init_on_alloc=0 norandmaps cryptomgr.notests",
    "systemd.getty_auto=no systemd.mask=getty.target systemd.condition_needs_update=0",
    # QEMU 7.2 faults on an AVX2 gather whose index is in ymm4, which numpy has.
    "systemd.setenv=NPY_DISABLE_CPU_FEATURES=X86_V3",
    # A busy host pauses the guest.
    "no_timer_check tsc=reliable nowatchdog",
    f"systemd.default_timeout_start_sec={PATIENCE_SECONDS} systemd.default_device_timeout_sec={PATIENCE_SECONDS}",
)
_LOGIN = ("--login", "--whitelist-environment=NPY_DISABLE_CPU_FEATURES")
_CLUSTER_STATE = "exec 2>&1; set -x; sextant status -o wide; sextant doctor; sextant get pods -A -o wide; sextant why"
_MACHINE_STATE = """
exec 2>&1; shopt -s nullglob; set -x
tail -n 12 /var/lib/sextant/logs/*.log /home/user/.local/state/sextant/logs/*.log | cut -c -600
systemctl --failed --no-legend; journalctl --boot --priority warning --lines 15 --no-pager; ip route
"""


class Guest:
    """A machine whose ``disk.img``, ``vmlinuz`` and ``initrd`` are in a folder, where its console's log goes too."""

    def __init__(self, profile: Profile, folder: Path) -> None:
        self.profile, self.folder = profile, folder
        self._qemu: subprocess.Popen[bytes] | None = None
        self._clock = SystemClock()

    def boot(self) -> None:
        """Switch the machine on, and wait until systemd has started its units."""
        machine, console = _MACHINES[self.profile.architecture]
        command = [
            *(QEMU[self.profile.architecture], "-nodefaults", "-display", "none", "-serial", "file:console.log"),
            # One processor: with two, Linux has died of a stale breakpoint while it patched its own code (QEMU 7.2).
            *("-machine", machine, "-accel", "tcg", "-cpu", self.profile.cpu, "-smp", "1", "-m", "4G", "-no-reboot"),
            # The guest's clock counts its instructions, so a busy host cannot make its timeouts expire.
            *("-icount", "shift=0,sleep=on", "-rtc", "clock=vm"),
            *("-kernel", "vmlinuz", "-initrd", "initrd"),
            *("-append", " ".join([f"root=/dev/vda rw console={console}", *_KERNEL_OPTIONS])),
            # The host stays up when QEMU is killed, so its cache is as durable as a disk.
            *("-drive", "file=disk.img,format=raw,if=virtio,cache=unsafe", "-device", "virtio-rng-pci"),
            *("-netdev", "user,id=uplink,restrict=on,ipv6=off", "-device", "virtio-net-pci,netdev=uplink,romfile="),
            *("-chardev", "socket,id=agent,path=agent.sock,server=on,wait=off", "-device", "virtio-serial-pci"),
            *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
        ]
        self._qemu = subprocess.Popen([*DIES_WITH_PARENT, *command], cwd=self.folder, stdin=subprocess.DEVNULL)
        self.ok("until test -S /run/dbus/system_bus_socket; do sleep 1; done; systemctl is-system-running --wait")

    def cut_power(self) -> None:
        """Kill QEMU: what the guest has not written to its disk is lost."""
        if self._qemu:
            self._qemu.kill()
            self._qemu.wait()
            self._qemu = None

    def run(self, script: str, *, stdin: str = "", user: str = "root") -> Result:
        """Run a bash script in a user's home, and print a transcript. An ordinary user gets a login session."""
        started = self._clock.monotonic()
        result = self._execute(script, stdin=stdin, user=user)
        ending = f"[exit code {result.code} after {self._clock.monotonic() - started:.0f} s]"
        print(f"{user}$ {script.strip()}\n{result.out[-3000:]}{result.err[-3000:]}{ending}", flush=True)  # noqa: T201
        return result

    def _execute(self, script: str, *, stdin: str = "", user: str = "root") -> Result:
        shell = ["bash", "-c", f"cd\n{script}"] if user == "root" else ["runuser", *_LOGIN, user, "-c", script]
        arguments = {
            "path": "/usr/bin/timeout",
            "arg": ["--foreground", "--verbose", str(PATIENCE_SECONDS), "env", "HOME=/root", *shell],
            "input-data": base64.b64encode(f"{stdin}\n".encode()).decode(),
            "capture-output": True,
        }
        started = self._clock.monotonic()
        with self._agent() as connection:
            process = _request(connection, "guest-exec", arguments)
            while not (status := _request(connection, "guest-exec-status", process))["exited"]:
                assert self._clock.monotonic() - started < 2 * PATIENCE_SECONDS, f"its output stays open: {script}"
                time.sleep(_POLL_SECONDS)
        out, err = (
            base64.b64decode(status.get(f"{name}-data", "")).decode(errors="replace") for name in ("out", "err")
        )
        return Result(status["exitcode"] if "exitcode" in status else -status["signal"], out, err)

    def ok(self, script: str, *, stdin: str = "", user: str = "root") -> str:
        """Run a script, all of whose commands must succeed, and return its standard output."""
        result = self.run(f"set -e -o pipefail; {script}", stdin=stdin, user=user)
        assert result.code == 0, f"{script}\nexited with {result.code}:\n{result.out}{result.err}"
        return result.out

    def diagnosis(self) -> str:
        """Return the end of the console's log and, if the guest answers, the state and the logs of its cluster."""
        console = self._console()
        try:
            user = "user" if self._execute("test -d /home/user/.local/state/sextant").code == 0 else "root"
            return f"{console}\n{self._execute(_CLUSTER_STATE, user=user).out}{self._execute(_MACHINE_STATE).out}"
        except (AssertionError, OSError) as error:
            return f"{console}\nthe guest does not answer: {error}"

    def _console(self) -> str:
        log = self.folder / "console.log"
        return log.read_text(errors="replace")[-3000:] if log.exists() else ""

    @contextlib.contextmanager
    def _agent(self) -> Iterator[socket.socket]:
        with until(self._try_agent, PATIENCE_SECONDS, "the guest agent answers") as connection:
            connection.settimeout(PATIENCE_SECONDS)
            yield connection

    def _try_agent(self) -> socket.socket | None:
        """Return a connection on which the agent has echoed a token, so that no earlier reply is left on it."""
        assert not self._qemu or self._qemu.poll() is None, f"QEMU has ended:\n{self._console()}"
        token, received = secrets.randbits(48), b""
        with contextlib.ExitStack() as cleanup, contextlib.suppress(OSError):
            connection = cleanup.enter_context(socket.socket(socket.AF_UNIX))
            connection.settimeout(_SYNC_SECONDS)
            with contextlib.chdir(self.folder):  # a socket's path is short
                connection.connect("agent.sock")
            # 0xFF resets the agent's parser.
            connection.sendall(b"\xff" + _encoded("guest-sync-delimited", {"id": token}))
            while not (str(token).encode() in received and received.endswith(b"\n")):
                received += _receive(connection)
            cleanup.pop_all()
            return connection
        return None


def _encoded(command: str, arguments: dict[str, Any]) -> bytes:
    return json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n"


def _receive(connection: socket.socket) -> bytes:
    if not (data := connection.recv(1 << 16)):
        raise ConnectionError("QEMU has closed the guest agent's socket")
    return data


def _request(connection: socket.socket, command: str, arguments: dict[str, Any]) -> Any:
    connection.sendall(_encoded(command, arguments))
    line = b""
    while not line.endswith(b"\n"):
        line += _receive(connection)
    reply = json.loads(line)
    assert "error" not in reply, f"{command}: {reply['error']}"
    return reply["return"]

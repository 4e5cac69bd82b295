"""A small machine to do harm to: a loop file system, a cgroup with limits, namespaces, and a clock by libfaketime.

Nothing that happens on it reaches the host's disk, memory, network, processes or clock.
"""

import contextlib
import fcntl
import json
import os
import secrets
import shutil
import signal
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.linux.cgroups import CgroupTree, Limits
from tests.support.clusters import Cluster, until

DISK_BYTES, INODES, MEMORY_BYTES, PIDS = 400 << 20, 8192, 1536 << 20, 1500
CPU_SHARES = int(os.environ.get("SEXTANT_MACHINE_CPU_SHARES", "1024"))
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
# Each Python of the machine runs this first, against two faults of libfaketime 0.9.10.
SITECUSTOMIZE = """
import os, select, time

# Its clock_nanosleep fails with EINVAL for a monotonic deadline, so also a subprocess' wait with a time-out can.
time.sleep = lambda seconds: select.select([], [], [], seconds) and None
# A confined child may not open the semaphore that this names, and would exit.
os.environ.pop("FAKETIME_SHARED", None)
"""
_FS_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2


def why_no_machine() -> str:
    if FAKETIME is None or not shutil.which("mkfs.ext4"):
        return "faketime or e2fsprogs is not installed"
    return "" if Path("/dev/loop-control").exists() else "there are no loop devices"


class Machine:
    """``cluster`` runs commands on it while it is on. ``flags`` are those of ``sextant up``."""

    def __init__(self, directory: Path, flags: list[str], watchdog_seconds: int) -> None:
        self.directory, self.flags, self.watchdog_seconds = directory, flags, watchdog_seconds
        self.cgroup = f"/sextant-test-{secrets.token_hex(4)}"
        self.cluster = Cluster(directory / "disk")
        self.clock_offset = 0
        self._tree = CgroupTree()
        self._holder: subprocess.Popen[str] | None = None
        self._init = 0

    def build(self, files: dict[str, str]) -> None:
        """Make the disk, with ``files`` in the data directory, and the cgroup."""
        content = self.directory / "content"
        for directory in (content / "data", self.directory / "disk", self.directory / "clock"):
            directory.mkdir(parents=True)
        (self.directory / "clock/sitecustomize.py").write_text(SITECUSTOMIZE)
        for name, text in files.items():
            (content / "data" / name).write_text(text)
        image, size = self.directory / "disk.img", f"{DISK_BYTES >> 10}k"
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-N", str(INODES), "-d", content, image, size], check=True)
        self._tree.create(f"{self.cgroup}/system")
        self._tree.set_limits(self.cgroup, Limits(cpu_shares=CPU_SHARES, memory_bytes=MEMORY_BYTES, pids=PIDS))
        self.set_clock(0)

    def set_clock(self, offset: int) -> None:
        self.clock_offset = offset
        with (self.directory / "clock/offset").open("r+" if self._holder else "w") as file:
            file.write(f"{offset:+012d}\n")

    def boot(self) -> None:
        faked = {
            "LD_PRELOAD": str(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(self.directory / "clock/offset"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "NO_FAKE_STAT": "1",
            # Confined systems see what is on Python's path.
            "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(self.directory / "clock")])),
        }
        groups = self._tree.controllers if self._tree.version == 1 else [""]
        enter = "".join(f"echo $$ >{self._tree.root / name}{self.cgroup}/system/cgroup.procs && " for name in groups)
        command = [
            *("sh", "-c", f'{enter}exec "$@"', "sh", "unshare", "--pid", "--net", "--kill-child", "--mount-proc"),
            *(sys.executable, "-I", str(Path(__file__).with_name("machine_init.py")), str(self.directory)),
            *(str(self.watchdog_seconds), json.dumps(faked), sys.executable, "-m", "sextant", "up", *self.flags),
            *("--data-dir", str(self.cluster.data_dir)),
        ]
        with (self.directory / "console.log").open("a") as console:
            self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=console, text=True)
        assert self._holder.stdout.readline() == "booted\n", (self.directory / "console.log").read_text()
        self._init = next(pid for pid in self._pids() if _parent(pid) == self._holder.pid)
        variables = [f"{name}={value}" for name, value in faked.items()]
        self.cluster.prefix = ["nsenter", "-t", str(self._init), "--mount", "--net", "--pid", "env", *variables]

    @contextlib.contextmanager
    def _disk(self) -> Iterator[int]:
        """Open the root of the machine's disk, making sure that it is no file system of the host."""
        descriptor = os.open(self.path(self.cluster.root), os.O_RDONLY | os.O_DIRECTORY)
        try:
            device = os.fstat(descriptor).st_dev
            backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file").read_text()
            assert backing.strip() == str(self.directory / "disk.img")
            yield descriptor
        finally:
            os.close(descriptor)

    def path(self, inside: Path) -> Path:
        """Return where the host finds a file of the running machine."""
        return Path(f"/proc/{self._init}/root{inside}")

    def fill_disk(self) -> Path:
        """Take every free block, also those kept for root; return the file to delete."""
        with self._disk() as root:
            filler = os.open("filler", os.O_WRONLY | os.O_CREAT, dir_fd=root)
        for step in (16 << 20, 1 << 20, 4096):
            with contextlib.suppress(OSError):
                while (size := os.fstat(filler).st_size) < DISK_BYTES:
                    os.posix_fallocate(filler, size, step)
        os.close(filler)
        return self.path(self.cluster.root / "filler")

    def cut_power(self) -> None:
        """Lose whatever has not been flushed, and every process."""
        with self._disk() as root:
            fcntl.ioctl(root, _FS_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
        self.switch_off()

    def switch_off(self) -> None:
        if self._holder is None:
            return
        self._holder.kill()
        self._holder.communicate()
        self._holder = None
        until(lambda: self._tree.kill(self.cgroup) or not self._tree.pids(self.cgroup), what="its processes end")
        until(lambda: self._tree.remove(f"{self.cgroup}/kubepods"), what="its pods' cgroups go")
        attached = ["losetup", "--associated", self.directory / "disk.img"]
        until(
            lambda: not subprocess.run(attached, capture_output=True, check=True).stdout, what="its disk is unmounted"
        )

    def destroy(self) -> None:
        self.switch_off()
        self._tree.remove(self.cgroup)
        (self.directory / "disk.img").unlink(missing_ok=True)

    def processes(self) -> dict[int, str]:
        """Return Sextant's processes on the machine with their command lines, oldest first."""
        found = {}
        for pid in self._pids():
            with contextlib.suppress(OSError):
                words = Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
                if words.startswith(sys.executable) and "machine_init.py" not in words:
                    found[pid] = words.removeprefix(sys.executable)
        return found

    def send(self, pid: int, number: signal.Signals) -> None:
        if pid in self.processes():
            os.kill(pid, number)

    def _pids(self) -> list[int]:
        return self._tree.pids(f"{self.cgroup}/system")

    def logs(self) -> str:
        files = [self.directory / "console.log", *self.path(self.cluster.data_dir / "logs").glob("*.log")]
        return "\n".join(f"--- {file.name}\n{file.read_text(errors='replace')[-4000:]}" for file in files)


def _parent(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[1])
    except OSError:
        return 0

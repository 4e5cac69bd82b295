"""Three control planes and a worker, set up by the documented commands alone. For Linux and root.

Each machine has network, process, mount and host name namespaces of its own; the machines share a bridge in a further
network namespace, the LAN. Nothing reaches the host's network. To keep such a cluster running until Ctrl-C or SIGTERM:

    python -m tests.support.ha_cluster DIRECTORY [IMAGE_ARCHIVE ...]

``DIRECTORY/cp1/enter COMMAND`` (also cp2, cp3, worker) then runs a command on a machine, with ``KUBECONFIG`` set.
"""

# ruff: noqa: T201 - the program says what it has started

import contextlib
import os
import secrets
import shlex
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import Phase, load_states
from sextant._shared.foundation.linux.cgroups import CgroupTree
from tests.support.clusters import Cluster, Result, network_namespace, until

NETWORK = "192.0.2"
SEXTANT = [sys.executable, "-m", "sextant"]
WITHOUT_ADDONS = ("--without", "mesh,metrics,telemetry")


def has_vxlan() -> bool:
    probe = ["unshare", "--net", "ip", "link", "add", "probe", "type", "vxlan", "id", "9", "dstport", "9"]
    return subprocess.run(probe, capture_output=True, check=False).returncode == 0


class Host:
    """A machine on the LAN. It sees its disk, ``layout`` for the test, at the same path as the other machines do."""

    def __init__(self, directory: Path, name: str, number: int, lan: list[str]) -> None:
        self.name, self.address = name, f"{NETWORK}.{number}"
        self.directory = directory / name
        self.layout = Layout(self.directory / "disk")
        self._number, self._lan, self._mount_point = number, lan, directory / "data"
        self._cgroup = f"/sextant-test-{secrets.token_hex(4)}"
        self._holder: subprocess.Popen[str] | None = None
        self._shell = Cluster(self.directory)
        self.layout.root.mkdir(parents=True, mode=0o700)
        self._mount_point.mkdir(exist_ok=True)
        (self.layout.root / "kubelet.yaml").write_text(f"cgroupRoot: {self._cgroup}\n")

    @property
    def is_on(self) -> bool:
        return self._holder is not None

    def power_on(self) -> None:
        """Boot, without starting Sextant. Process 1 ignores SIGCHLD, which reaps orphans."""
        (self.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
        boot = f"""
            mount --bind {shlex.quote(str(self.layout.root))} {shlex.quote(str(self._mount_point))}
            mount --bind {shlex.quote(str(self.directory / "boot_id"))} /proc/sys/kernel/random/boot_id
            mount --make-rshared /
            echo {self.name} >/proc/sys/kernel/hostname
            ip link set lo up
            echo booted
            exec env --ignore-signal=CHLD sleep infinity
        """
        unshare = ["unshare", "--pid", "--net", "--uts", "--kill-child", "--mount-proc"]
        self._holder = subprocess.Popen([*unshare, "sh", "-ec", boot], stdout=subprocess.PIPE, text=True)
        assert self._holder.stdout.readline() == "booted\n"
        namespaces = f"/proc/{self._holder.pid}/ns"
        self._shell.prefix = [
            *("nsenter", f"--pid={namespaces}/pid_for_children", f"--mount={namespaces}/mnt"),
            *(f"--net={namespaces}/net", f"--uts={namespaces}/uts", "env"),
            *(f"SEXTANT_DATA_DIR={self._mount_point}", f"KUBECONFIG={self._mount_point}/kubeconfig"),
        ]
        (self.directory / "enter").write_text(f'#!/bin/sh\nexec {shlex.join(self._shell.prefix)} "$@"\n')
        (self.directory / "enter").chmod(0o700)
        peer = f"peer name eth0 address 02:00:00:00:00:{self._number:02x} netns {self._holder.pid}"
        subprocess.run([*self._lan, *f"ip link add {self.name} master lan up type veth {peer}".split()], check=True)
        self.succeed("sh", "-c", f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")

    def power_off(self) -> None:
        """End every process at once. The cable goes first, so that no peer is told."""
        holder, self._holder = self._holder, None
        if holder is not None:
            subprocess.run([*self._lan, "ip", "link", "delete", self.name], check=False)
            holder.kill()
            holder.communicate()  # process 1 holds the pipe
            until(lambda: CgroupTree().remove(self._cgroup), what=f"the pods of {self.name} end")
            until(lambda: not _has_users(self.layout.root), what=f"the processes of {self.name} end")
            self.layout.parts_file.unlink(missing_ok=True)

    def run(self, *command: str, stdin: str | None = None, timeout: float = 300) -> Result:
        return self._shell.run(list(command), stdin=stdin, timeout=timeout)

    def succeed(self, *command: str, stdin: str | None = None) -> str:
        done = self.run(*command, stdin=stdin)
        assert done.code == 0, f"{self.name}: {shlex.join(command)}: {done.err}\n{self.logs()}"
        return done.out

    def sextant(self, *arguments: str) -> str:
        return self.succeed(*SEXTANT, *arguments)

    def pids(self) -> dict[str, int]:
        """Return the supervised processes' ids, which hold only on this machine, by name."""
        parts = {state.name: state.pid for state in load_states(self.layout.parts_file)}
        return parts | {"supervisor": int(self.layout.supervisor_lock.read_text())}

    def send(self, signal_name: str, pid: int) -> None:
        assert pid > 1
        self.succeed("sh", "-c", f"kill -{signal_name} {pid}")

    def is_ready(self) -> bool:
        states = load_states(self.layout.parts_file)
        return bool(states) and all(state.phase is Phase.READY for state in states)

    def drop_from(self, addresses: Sequence[str]) -> None:
        """Silently drop the packets from these addresses, and from no others."""
        rules = "".join(f"ip saddr {address} drop\n" for address in addresses)
        table = f"table ip partition {{ chain in {{ type filter hook prerouting priority -400\n{rules} }}\n}}\n"
        self.succeed("nft", "-f", "-", stdin=f"table ip partition\ndelete table ip partition\n{table}")

    def logs(self) -> str:
        files = sorted(self.layout.logs.glob("*.log"))
        return "\n".join(f"--- {self.name}/{file.name}\n{file.read_text(errors='replace')[-2000:]}" for file in files)


def _has_users(disk: Path) -> bool:
    """Whether a process still holds a lock on a file of the disk."""
    files = [*disk.glob("run/*.lock"), *disk.glob("etcd/data/member/snap/db")]
    probes = (subprocess.run(["flock", "--nonblock", file, "true"], check=False) for file in files)
    return any(probe.returncode for probe in probes)


class HaCluster:
    """The machines ``cp1`` to ``cp3`` and ``worker``. ``lan`` is a command prefix for a computer at 192.0.2.100."""

    def __init__(self, directory: Path, lan: list[str]) -> None:
        self.directory, self.lan = directory, lan
        self.control_planes = [Host(directory, f"cp{number}", number, lan) for number in (1, 2, 3)]
        self.worker = Host(directory, "worker", 4, lan)
        self.hosts = [*self.control_planes, self.worker]

    def install(self, flags: Sequence[str], images: Sequence[Path]) -> None:
        first, *others = self.control_planes
        first.sextant("up", "--ha", "--detach", "--advertise-address", first.address, *flags)

        def join(hosts: list[Host], token_flags: list[str], join_flags: Sequence[str]) -> None:
            command = first.sextant("token", "create", *token_flags, "--print-join-command").split()
            for host in hosts:
                host.sextant(*command[1:], *join_flags)

        def load(host: Host) -> None:
            for image in images:
                host.sextant("image", "load", str(image))

        join(others, ["--control-plane"], flags)
        join([self.worker], [], [])
        with ThreadPoolExecutor() as pool:
            list(pool.map(load, self.hosts))


@contextlib.contextmanager
def ha_cluster(
    directory: Path, images: Sequence[Path] = (), flags: Sequence[str] = WITHOUT_ADDONS
) -> Iterator[HaCluster]:
    """Run the cluster, with ``images`` on every node. ``flags`` are given to each control plane."""
    with machines(directory) as cluster:
        cluster.install(flags, images)
        yield cluster


@contextlib.contextmanager
def machines(directory: Path) -> Iterator[HaCluster]:
    """Power the machines on, without starting Sextant."""
    with network_namespace() as lan, contextlib.ExitStack() as stack:
        bridge = f"ip link add lan address 02:00:00:00:00:64 up type bridge && ip address add {NETWORK}.100/24 dev lan"
        subprocess.run([*lan, "sh", "-c", bridge], check=True)
        cluster = HaCluster(directory, lan)
        for host in cluster.hosts:
            stack.callback(host.power_off)
            host.power_on()
        yield cluster


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    directory, *images = (Path(argument).absolute() for argument in sys.argv[1:])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt), ha_cluster(directory, images) as cluster:
        print(f"ready as process {os.getpid()}; try: {directory}/cp1/enter kubectl get nodes")
        print(f"on the LAN, at {NETWORK}.100: {shlex.join(cluster.lan)} COMMAND", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()

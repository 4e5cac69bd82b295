"""A machine with one cluster and one project folder, which can be rebooted, filled up and given another release.

Its disk is a tmpfs of limited size in a mount namespace that outlasts reboots. Each boot has new process, network and
mount namespaces inside that one, so a reboot ends every process of the machine and nothing else.
"""

import contextlib
import errno
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.processes import descendants
from tests.support.clusters import CHECKOUT, Cluster, Result, until
from tests.support.docker.client import Client
from tests.support.docker.engines import ISOLATION, ROOTS_PREPARATION, serving
from tests.support.peers import peer
from tests.support.releases import RELEASES
from tests.support.rootless import BECOME, OUTSIDE, USER, preparation

PROJECT = "shop"
CURRENT = "current"
LAST = "0.5.0"
COMMITS = {"0.4.0": RELEASES["sixth"], LAST: RELEASES["last"]}
"""0.4.0 starts a second copy of a service, and so shows that the checks find one."""
DISK_BYTES = 1 << 30  # The copy of the package that a rollback needs is made only with 512 MiB free.
BOOT = """
mount -t tmpfs -o size=16m none /dev/shm
ip link set lo up
ip address add {address}/32 dev lo
{isolation}
echo ready
while true; do sleep 3600 & wait; done
"""


class Releases:
    """The sources of the earlier releases, each extracted and byte-compiled when it is first needed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def sources(self, release: str) -> Path:
        tree = self._folder / release
        if not tree.exists():
            archive = subprocess.check_output(["git", "archive", COMMITS[release], "src"], cwd=CHECKOUT)
            tree.mkdir()
            subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
            subprocess.run([sys.executable, "-m", "compileall", "-q", tree / "src"], check=True)
        return tree / "src"


@contextlib.contextmanager
def open_folder(prefix: str) -> Iterator[Path]:
    """A temporary folder that an ordinary user may enter, unlike those of pytest."""
    with tempfile.TemporaryDirectory(prefix=prefix) as name:
        Path(name).chmod(0o755)
        yield Path(name)


class Machine:
    """Commands run in the project's folder, as the cluster's user, and with the package of ``release``."""

    def __init__(self, root: Path, releases: Releases, release: str, *, is_rootless: bool) -> None:
        self.root = root
        self.release = release
        self.is_rootless = is_rootless
        self.data_dir = root / "disk/data"
        self.image_archive = root / "image.tar"
        self.place = 0
        self.former_projects = set()
        self.transcript: list[str] = []
        self._releases = releases
        self._cgroups = CgroupTree()
        self._cgroup = f"/sextant-test-{secrets.token_hex(4)}"
        self._disk_holder = 0
        self._boot_holder: subprocess.Popen | None = None
        self._init = 0
        # Only a cluster that is going to be upgraded needs the copy of its package.
        self._keeps_copies = release != CURRENT

    @property
    def project(self) -> Path:
        return self.root / f"place-{self.place}" / PROJECT

    @property
    def engine(self) -> Client:
        return Client(self.outside(self.data_dir / "run/docker.sock"))

    def outside(self, path: Path) -> Path:
        """Return where this process finds a path of the machine's disk."""
        return Path(f"/proc/{self._disk_holder}/root{path}")

    @contextlib.contextmanager
    def built(self) -> Iterator[None]:
        """Make the disk and the cgroup, and remove them afterwards."""
        script = preparation(self.root) if self.is_rootless else ROOTS_PREPARATION
        command = ["unshare", "--net", "--mount", "sh", "-ec", script]
        with serving(command, self.root / "disk.log", "ready\n") as holder:
            self._disk_holder = holder.pid
            disk = self.data_dir.parent
            disk.mkdir()
            mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=755", "none", disk]
            subprocess.run(["nsenter", f"--target={holder.pid}", "--mount", *mount], check=True)
            self._cgroups.create(f"{self._cgroup}/system")
            try:
                yield
            finally:
                self.switch_off()
                self._cgroups.remove(self._cgroup)

    def install(self) -> None:
        """Boot, start a new cluster, and load ``image_archive``."""
        data = self.outside(self.data_dir)
        data.mkdir(mode=0o700)
        # By default, the node refuses new pods for five minutes after the disk was full.
        (data / "kubelet.yaml").write_text("evictionPressureTransitionPeriod: 1s\n")
        if self.is_rootless:
            shutil.chown(self.root, USER, USER)
            subprocess.run(["chown", "-R", f"{USER}:{USER}", data.parent, self.project.parent], check=True)
        self.boot()
        self.succeed("up", "--detach", "--only", "control-plane,node", "--node-name", "node-1")
        self.succeed("image", "load", str(self.image_archive))

    def boot(self) -> None:
        script = BOOT.format(address=OUTSIDE, isolation=ISOLATION.format(address=OUTSIDE))
        boot_id = f"{uuid.uuid4()}\n"
        if not self.is_rootless:
            (self.root / "boot_id").write_text(boot_id)
            script = f"mount --bind {self.root}/boot_id /proc/sys/kernel/random/boot_id{script}"
        elif (recorded := self.outside(self.data_dir / "runtime/boot-id")).exists():
            # A rootless node mounts /proc anew and sees the real id, so the id that it has recorded changes instead.
            recorded.write_text(boot_id)
        namespaces = ["unshare", "--pid", "--net", "--kill-child", "--mount-proc"]
        command = ["nsenter", f"--target={self._disk_holder}", "--mount", *namespaces, "sh", "-ec", script]
        self._boot_holder = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self._boot_holder.stdout.readline() == "ready\n"
        holder = self._boot_holder.pid
        self._init = int(Path(f"/proc/{holder}/task/{holder}/children").read_text())

    def switch_off(self) -> None:
        """Kill the machine's first process, and with it all the others. Its mounts and its network go with them."""
        if self._boot_holder is None:
            return
        self._boot_holder.kill()
        self._boot_holder.communicate()
        self._boot_holder = None
        until(lambda: self._cgroups.kill(self._cgroup) or not self._cgroups.pids(self._cgroup), what="its end")
        until(lambda: self._cgroups.remove(f"{self._cgroup}/kubepods"), what="its pods' cgroups go")

    def reboot(self) -> None:
        self.switch_off()
        self.boot()
        self.succeed("up", "--detach")

    def restore_backup(self, archive: Path) -> None:
        """Lose the machine with its data directory, and start again from the archive."""
        self.switch_off()
        shutil.rmtree(self.outside(self.data_dir))
        self.boot()
        self.succeed("restore", str(archive))
        self.succeed("up", "--detach")
        self.succeed("image", "load", str(self.image_archive))

    def move_project(self, place: int) -> None:
        """Give the folder above the project another name. The project's folder keeps its own."""
        before = self.project.parent
        self.former_projects.add(self.project)
        self.place = place
        before.rename(self.project.parent)

    def fill_disk(self) -> None:
        """Take every free block of the machine's tmpfs."""
        disk = self.outside(self.data_dir.parent)
        usage = shutil.disk_usage(disk)
        assert usage.total == DISK_BYTES, f"{disk} is not the machine's disk"
        with (disk / "filler").open("ab") as filler:
            while free := shutil.disk_usage(disk).free:
                try:
                    os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, min(free, 64 << 20))
                except OSError as error:
                    if error.errno != errno.ENOSPC:  # which means that another program was quicker
                        raise

    def free_disk(self) -> None:
        self.outside(self.data_dir.parent / "filler").unlink()

    def run(self, *command: str, **variables: str) -> Result:
        variables |= {
            "SEXTANT_DATA_DIR": str(self.data_dir),
            "SEXTANT_PRIVATE_COPY": str(int(self._keeps_copies)),
            "SEXTANT_NO_INSTRUMENT": "1",
            "DOCKER_HOST": f"unix://{self.data_dir}/run/docker.sock",
            "DOCKER_CONFIG": str(self.root / "client"),
            "HOME": str(self.root),
        }
        if self.release != CURRENT:
            variables["PYTHONPATH"] = str(self._releases.sources(self.release))
        result = Cluster(self.data_dir.parent, self._prefix()).run(list(command), timeout=300, env=variables)
        self.transcript.append(f"$ {' '.join(command)}  # {self.release}, code {result.code}\n{result.out}{result.err}")
        return result

    def _prefix(self) -> list[str]:
        tree = self._cgroups
        groups = tree.controllers if tree.version == 1 else [""]
        enter = "".join(f"echo $$ >{tree.root / name}{self._cgroup}/system/cgroup.procs && " for name in groups)
        prefix = ["sh", "-c", f'{enter}exec "$@"', "sh"]
        prefix += ["nsenter", f"--target={self._init}", "--net", "--mount", "--pid"]
        if self.is_rootless:
            prefix += BECOME
        prefix += ["env", f"--chdir={self.project}"]
        return prefix + [f"--unset={name}" for name in os.environ if name.lower().endswith("_proxy")]

    def sextant(self, *arguments: str, **variables: str) -> Result:
        return self.run(sys.executable, "-m", "sextant", *arguments, **variables)

    def docker_compose(self, *arguments: str) -> Result:
        return self.run(peer("docker-compose"), *arguments)

    def succeed(self, *arguments: str, **variables: str) -> Result:
        """Run a command of Sextant that must succeed."""
        result = self.sextant(*arguments, **variables)
        assert result.code == 0, f"'sextant {' '.join(arguments)}' failed: {result.out}{result.err}"
        return result

    def wait_until_ready(self) -> None:
        until(lambda: self.sextant("status").code == 0, 180, "the cluster is ready")

    def processes(self) -> dict[int, list[str]]:
        """Return the command line of each process of the machine, by its id outside the machine."""
        found = {}
        for pid in descendants([self._init]):
            with contextlib.suppress(OSError):
                found[pid] = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").rstrip("\0").split("\0")
        return found

    def system(self, name: str) -> int:
        """Return the process of ``control-plane``, ``node`` or the ``supervisor``, which is the parent of both."""
        if name == "supervisor":
            return parent_of(self.system("control-plane"))
        wanted = f" run {name} --data-dir {self.data_dir}"
        return until(
            lambda: next((pid for pid, words in self.processes().items() if " ".join(words).endswith(wanted)), None),
            what=f"a process of {name}",
        )

    def kill(self, pid: int) -> None:
        assert pid in self.processes(), f"{pid} is no process of the machine"
        os.kill(pid, signal.SIGKILL)
        until(lambda: pid not in self.processes(), what=f"process {pid} ends")

    def keep_logs(self, folder: Path) -> None:
        """Write the commands' output, the process table and the systems' logs into a folder."""
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "commands.txt").write_text("\n".join(self.transcript))
        table = [f"{pid} {' '.join(words)}" for pid, words in self.processes().items()]
        (folder / "processes.txt").write_text("\n".join(table))
        for log in self.outside(self.data_dir / "logs").glob("*.log"):
            shutil.copyfile(log, folder / log.name)


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[1])

"""One interface to cgroup v1 and v2.

Promises: a path names the same cgroup in every controller; ``kill`` leaves no process behind, even if processes fork
meanwhile; reading the counters of a deleted cgroup raises ``FileNotFoundError``. Does not: talk to systemd.
"""

import contextlib
import errno
import logging
import math
import os
import signal
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

logger = logging.getLogger("sextant.cgroups")

DEFAULT_ROOT = Path("/sys/fs/cgroup")
V1_CONTROLLERS = ("cpu", "cpuacct", "cpuset", "memory", "pids", "freezer", "devices", "blkio")
V1_BARE = ("systemd", "unified")
_V1_OF_RUNC = ("hugetlb", "misc", "net_cls", "net_prio", "perf_event", "rdma")
"""Further hierarchies in which runc creates a container's cgroup, and leaves its parents."""
V2_CONTROLLERS = ("cpu", "cpuset", "memory", "pids", "io")
UNLIMITED = -1
_VACATING_ROUNDS = 100
_LINKS_OF_LEAF = 2
"""The link count of a directory without subdirectories."""


@dataclass(frozen=True, slots=True)
class Limits:
    """A cgroup's resource limits. None leaves a limit unchanged, and ``UNLIMITED`` removes it."""

    cpu_shares: int | None = None
    cpu_quota_us: int | None = None
    cpu_period_us: int | None = None
    memory_bytes: int | None = None
    pids: int | None = None
    cpuset_cpus: str = ""
    cpuset_mems: str = ""


@dataclass(frozen=True, slots=True)
class Usage:
    """Resource usage of a cgroup and its descendants. ``working_set_bytes`` excludes the inactive page cache."""

    cpu_ns: int = 0
    memory_bytes: int = 0
    working_set_bytes: int = 0
    rss_bytes: int = 0
    page_faults: int = 0
    major_page_faults: int = 0
    memory_limit_bytes: int = UNLIMITED
    pids: int = 0


def detect_version(root: Path = DEFAULT_ROOT) -> int:
    """Return the cgroup version at ``root``: 2 for the unified hierarchy, 1 for the legacy or hybrid one.

    Returns 0 if none is mounted, or if this process may not create cgroups.
    """
    if (root / "cgroup.controllers").exists():
        return 2 if os.access(root, os.W_OK) else 0
    return 1 if any(os.access(root / name, os.W_OK) for name in ("memory", "cpu")) else 0


def shares_to_weight(shares: int) -> int:
    """Map v1 shares (2..262144) to a v2 weight (1..10000) as runc 1.3.2 does: 1024 shares are the default, 100."""
    exponent = math.log2(min(max(shares, 2), 262144))
    return 1 if shares <= 2 else math.ceil(10 ** ((exponent * exponent + 125 * exponent) / 612 - 7 / 34))


class CgroupTree:
    """The cgroups under one mount point, addressed by absolute paths such as ``/kubepods/burstable/podUID``."""

    def __init__(self, root: Path = DEFAULT_ROOT) -> None:
        self.root = root
        self.version = detect_version(root)
        self._driver: _V1 | _V2 = _V2(root) if self.version == 2 else _V1(root)

    @property
    def controllers(self) -> tuple[str, ...]:
        return self._driver.controllers

    def exists(self, path: str) -> bool:
        return any(directory.is_dir() for directory in self._driver.directories(path))

    def create(self, path: str) -> None:
        """Create the cgroup and its parents in every controller. Idempotent."""
        self.vacate_root()
        self._driver.create(path)

    def vacate_root(self) -> None:
        """Inside a container on cgroup v2, move the processes of the top cgroup to its child ``init``.

        A cgroup that has processes cannot pass controllers on to children. Only the machine's root is exempt, and it
        alone has no ``cgroup.type``. Docker-in-Docker takes the same step.
        """
        if self.version != 2 or not (self.root / "cgroup.type").exists():
            return
        for _ in range(_VACATING_ROUNDS):  # a process may fork before it is moved
            pids = [pid for pid in _read_pids(str(self.root)) if pid]  # 0 is one of another PID namespace
            if not pids:
                return
            (self.root / "init").mkdir(exist_ok=True)
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    _write(self.root / "init/cgroup.procs", str(pid))

    def set_limits(self, path: str, limits: Limits) -> None:
        """Write the given limits; raises ``OSError`` when the kernel refuses a value."""
        self._driver.set_limits(path, limits)

    def pids(self, path: str) -> list[int]:
        """List the processes of the group and of the groups below it."""
        return _pids_below(self._driver.directories(path))

    def process_lists(self, path: str) -> list[Path]:
        """Return the files to which a pid is written to move its process into the group."""
        return [directory / "cgroup.procs" for directory in self._driver.directories(path)]

    def counted_pids(self, path: str) -> list[int]:
        """Like ``pids``, for statistics: on cgroup v1 it asks only the memory controller, not each hierarchy."""
        return _pids_below([self._driver.directory("memory", path)])

    def read(self, path: str, file: str) -> str:
        """Return the content of one of the group's control files, such as ``memory.stat``."""
        return read_kernel_file(f"{self._driver.directory(file.partition('.')[0], path)}/{file}")

    def kill(self, path: str) -> None:
        """SIGKILL every process of the group; the group itself stays.

        Raises:
            ValueError: ``path`` leads to the root group, which holds every process of the machine.

        """
        if not os.path.normpath(f"/{path}").strip("/"):
            raise ValueError(f"cgroup {path!r} is the root group: its processes are not killed")
        self._driver.freeze(path, frozen=True)
        try:
            if self._driver.kill_at_once(path):
                return
            self._kill_rounds(path)
        finally:
            self._driver.freeze(path, frozen=False)

    def _kill_rounds(self, path: str) -> None:
        killed: set[int] = set()
        for _ in range(100):
            fresh = [pid for pid in self.pids(path) if pid not in killed]
            if not fresh:
                return
            for pid in fresh:
                killed.add(pid)
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def can_freeze(self, path: str) -> bool:
        """Whether the group exists and has a freezer, as on cgroup v2 since Linux 5.2."""
        return bool(self.version) and self._freezer(path).exists()

    def is_frozen(self, path: str) -> bool:
        """Whether the group exists and was told to freeze."""
        try:
            return read_kernel_file(self._freezer(path)).strip() in ("1", "FROZEN")
        except OSError as problem:
            if problem.errno not in (errno.ENOENT, errno.ENODEV):
                raise
            return False

    def set_frozen(self, path: str, *, frozen: bool) -> bool:
        """Begin to freeze the group's processes, or thaw them; return whether that is complete or the group gone."""
        control = self._freezer(path)
        try:
            if self.version == 2:
                _write(control, str(int(frozen)))
                return not frozen or bool(_key_values(control.with_name("cgroup.events"))["frozen"])
            _write(control, "FROZEN" if frozen else "THAWED")
            return not frozen or read_kernel_file(control).strip() == "FROZEN"
        except OSError as problem:
            if problem.errno not in (errno.ENOENT, errno.ENODEV):
                raise
            return True

    def _freezer(self, path: str) -> Path:
        if self.version == 2:
            return self.root / path.lstrip("/") / "cgroup.freeze"
        return self.root / "freezer" / path.lstrip("/") / "freezer.state"

    def usage(self, path: str) -> Usage:
        return self._driver.usage(path)

    def oom_kills(self, path: str) -> int:
        """Return the number of OOM kills in the cgroup."""
        return self._driver.oom_kills(path)

    def remove(self, path: str) -> bool:
        """Remove the cgroup and its descendants, if they exist; return False if one still has processes."""
        removed = True
        for directory in self._driver.every_directory(path):
            for group in map(Path, reversed(_descend(directory))):
                removed = _remove_directory(group) and removed
        return removed

    def path_of(self, pid: int, controller: str = "memory") -> str:
        """Return the cgroup path of ``pid``; on cgroup v1, in the hierarchy of ``controller``.

        On v1 the path can be nested under the cgroup of the process that started ``pid``.
        """
        for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
            _, names, path = line.split(":", 2)
            if (self.version == 2 and not names) or controller in names.split(","):
                return path
        message = f"process {pid} is in no {controller} cgroup"
        raise LookupError(message)


class _V1:
    """The cgroup v1 hierarchy: one directory tree per controller."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.controllers = tuple(name for name in V1_CONTROLLERS if (root / name).is_dir())
        # cpu and cpuacct are often one mount with two names: each real directory counts once
        self._hierarchies = list(dict.fromkeys((root / name).resolve() for name in self.controllers))

    def directory(self, controller: str, path: str) -> str:
        return f"{self.root}/{controller}/{path}"

    def directories(self, path: str) -> Iterable[Path]:
        return (base / path.lstrip("/") for base in self._hierarchies)

    def every_directory(self, path: str) -> list[Path]:
        """Return the cgroup's directory in every hierarchy, including those without controllers."""
        others = [*V1_BARE, *_V1_OF_RUNC]
        if not (self.root / "unified" / "cgroup.procs").exists():  # where it is not mounted, crun writes plain files
            others.remove("unified")
        bare = [self.root / name / path.lstrip("/") for name in others if (self.root / name).is_dir()]
        return [*self.directories(path), *bare]

    def create(self, path: str) -> None:
        for directory in self.directories(path):
            directory.mkdir(parents=True, exist_ok=True)
        if "cpuset" in self.controllers:
            self._inherit_cpuset(path)

    def _inherit_cpuset(self, path: str) -> None:
        # a new v1 cpuset is empty, and an empty one refuses every process
        parent = self.root / "cpuset"
        for part in Path(path.lstrip("/")).parts:
            child = parent / part
            for name in ("cpuset.cpus", "cpuset.mems"):
                if not read_kernel_file(child / name).strip():
                    _write(child / name, read_kernel_file(parent / name).strip())
            parent = child

    def set_limits(self, path: str, limits: Limits) -> None:
        for controller, name, value in self._values(limits):
            if controller in self.controllers and value not in (None, ""):
                _write(self._at(controller, path) / name, str(value))
        if limits.memory_bytes is not None and "memory" in self.controllers:
            _write(self._at("memory", path) / "memory.limit_in_bytes", str(limits.memory_bytes))

    @staticmethod
    def _values(limits: Limits) -> Iterator[tuple[str, str, int | str | None]]:
        yield "cpu", "cpu.shares", limits.cpu_shares
        yield "cpu", "cpu.cfs_period_us", limits.cpu_period_us
        yield "cpu", "cpu.cfs_quota_us", limits.cpu_quota_us
        yield "pids", "pids.max", "max" if limits.pids == UNLIMITED else limits.pids
        yield "cpuset", "cpuset.cpus", limits.cpuset_cpus
        yield "cpuset", "cpuset.mems", limits.cpuset_mems

    def freeze(self, path: str, *, frozen: bool) -> None:
        state = self._at("freezer", path) / "freezer.state"
        if "freezer" in self.controllers and state.exists():
            with contextlib.suppress(OSError):
                _write(state, "FROZEN" if frozen else "THAWED")

    @staticmethod
    def kill_at_once(path: str) -> bool:
        del path
        return False

    def usage(self, path: str) -> Usage:
        memory, cpu, pids = (self.directory(controller, path) for controller in ("memory", "cpuacct", "pids"))
        stat = _key_values(f"{memory}/memory.stat")
        used = int(read_kernel_file(f"{memory}/memory.usage_in_bytes"))
        limit = int(read_kernel_file(f"{memory}/memory.limit_in_bytes"))
        return Usage(
            cpu_ns=int(read_kernel_file(f"{cpu}/cpuacct.usage")),
            memory_bytes=used,
            working_set_bytes=max(0, used - stat.get("total_inactive_file", 0)),
            rss_bytes=stat.get("total_rss", 0),
            page_faults=stat.get("total_pgfault", 0),
            major_page_faults=stat.get("total_pgmajfault", 0),
            memory_limit_bytes=UNLIMITED if limit >= 1 << 60 else limit,
            pids=int(read_kernel_file(f"{pids}/pids.current")) if "pids" in self.controllers else 0,
        )

    def oom_kills(self, path: str) -> int:
        return _key_values(self._at("memory", path) / "memory.oom_control").get("oom_kill", 0)

    def _at(self, controller: str, path: str) -> Path:
        return self.root / controller / path.lstrip("/")


class _V2:
    """The cgroup v2 hierarchy: one tree, with controllers enabled at each level."""

    def __init__(self, root: Path) -> None:
        self.root = root
        offered = (
            read_kernel_file(root / "cgroup.controllers").split() if (root / "cgroup.controllers").exists() else []
        )
        self.controllers = tuple(name for name in V2_CONTROLLERS if name in offered)

    def directory(self, _controller: str, path: str) -> str:
        return f"{self.root}/{path}"

    def directories(self, path: str) -> list[Path]:
        return [self.root / path.lstrip("/")]

    def every_directory(self, path: str) -> list[Path]:
        return self.directories(path)

    def create(self, path: str) -> None:
        directory = self.root
        for part in Path(path.lstrip("/")).parts:
            self._enable_controllers(directory)
            directory = directory / part
            directory.mkdir(exist_ok=True)

    def _enable_controllers(self, directory: Path) -> None:
        control = directory / "cgroup.subtree_control"
        enabled = read_kernel_file(control).split() if control.exists() else []
        for name in self.controllers:
            if name not in enabled:
                try:
                    _write(control, f"+{name}")
                except OSError as problem:
                    logger.warning("controller=%s group=%s cannot be enabled: %s", name, directory, problem)

    def set_limits(self, path: str, limits: Limits) -> None:
        group = self.root / path.lstrip("/")
        has_cpu = "cpu" in self.controllers  # before its version 252, systemd does not delegate it to users
        if limits.cpu_shares is not None and has_cpu:
            _write(group / "cpu.weight", str(shares_to_weight(limits.cpu_shares)))
        if limits.cpu_quota_us is not None and has_cpu:
            quota = "max" if limits.cpu_quota_us < 0 else str(limits.cpu_quota_us)
            _write(group / "cpu.max", f"{quota} {limits.cpu_period_us or 100_000}")
        for name, value in (("memory.max", limits.memory_bytes), ("pids.max", limits.pids)):
            if value is not None:
                _write(group / name, "max" if value == UNLIMITED else str(value))
        for name, text in (("cpuset.cpus", limits.cpuset_cpus), ("cpuset.mems", limits.cpuset_mems)):
            if text:
                _write(group / name, text)

    def freeze(self, path: str, *, frozen: bool) -> None:
        """Do nothing: cgroup.kill needs no freezer, and a frozen cgroup delays it."""

    def kill_at_once(self, path: str) -> bool:
        target = self.root / path.lstrip("/") / "cgroup.kill"
        if not target.exists():  # kernels before 5.14
            return not target.parent.exists()
        _write(target, "1")
        return True

    def usage(self, path: str) -> Usage:
        group = self.directory("", path)
        memory = _key_values(f"{group}/memory.stat")
        used = int(read_kernel_file(f"{group}/memory.current"))
        limit = read_kernel_file(f"{group}/memory.max").strip()
        return Usage(
            cpu_ns=_key_values(f"{group}/cpu.stat").get("usage_usec", 0) * 1000,
            memory_bytes=used,
            working_set_bytes=max(0, used - memory.get("inactive_file", 0)),
            rss_bytes=memory.get("anon", 0),
            page_faults=memory.get("pgfault", 0),
            major_page_faults=memory.get("pgmajfault", 0),
            memory_limit_bytes=UNLIMITED if limit == "max" else int(limit),
            pids=int(read_kernel_file(f"{group}/pids.current")),
        )

    def oom_kills(self, path: str) -> int:
        return _key_values(self.root / path.lstrip("/") / "memory.events").get("oom_kill", 0)


def _descend(directory: Path | str) -> list[str]:
    """Return ``directory`` and its descendant cgroups, parents first."""
    groups = [os.fspath(directory)]
    for group in groups:  # grows as it is read
        with contextlib.suppress(OSError):  # it has been removed
            if os.lstat(group).st_nlink != _LINKS_OF_LEAF:
                with os.scandir(group) as entries:
                    groups += sorted(entry.path for entry in entries if entry.is_dir(follow_symlinks=False))
    return groups


def _pids_below(directories: Iterable[Path | str]) -> list[int]:
    return sorted({pid for directory in directories for group in _descend(directory) for pid in _read_pids(group)})


def _read_pids(group: str) -> list[int]:
    try:
        return [int(line) for line in read_kernel_file(f"{group}/cgroup.procs").split()]
    except OSError as problem:
        if problem.errno in (errno.ENOENT, errno.ENODEV, errno.EOPNOTSUPP):
            return []  # removed meanwhile, or a threaded v2 group, whose processes its parent lists
        raise


def _remove_directory(group: Path) -> bool:
    try:
        group.rmdir()
    except FileNotFoundError:
        return True
    except OSError as problem:
        if problem.errno == errno.EBUSY:
            return False
        raise
    return True


def _key_values(path: Path | str) -> dict[str, int]:
    """Read a flat keyed file, each of whose lines has a name and an integer."""
    words = read_kernel_file(path).split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))


def read_kernel_file(path: Path | str) -> str:
    """Read a file of ``/proc`` or ``/sys`` with half the system calls of ``Path.read_text``, and no file object."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        content = b""
        while piece := os.read(descriptor, 8192):
            content += piece
        return content.decode()
    finally:
        os.close(descriptor)


def _write(path: Path, value: str) -> None:
    # one write(2): the kernel takes each write to a control file as a whole command
    descriptor = os.open(path, os.O_WRONLY)
    try:
        os.write(descriptor, value.encode())
    finally:
        os.close(descriptor)

"""Whether a fork of the server is as good as a new process of the client. Whatever cannot be read counts as no."""

import contextlib
import os
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

_SAME_STATUS = (
    *(b"Uid", b"Gid", b"Groups", b"CapInh", b"CapPrm", b"CapEff", b"CapBnd", b"CapAmb", b"NoNewPrivs"),
    *(b"Seccomp", b"Seccomp_filters", b"TracerPid", b"SigBlk", b"Cpus_allowed", b"Mems_allowed"),
)
_LIBRARY_VARIABLES = (b"LD_", b"OPENSSL_", b"GLIBC_", b"MALLOC_", b"PYTHONHASHSEED", b"PYTHONMALLOC", b"PYTHONFAULT")
"""Prefixes of the variables that the loader, C libraries and Python read at a process's start."""
_CGROUP_LIMITS = ("memory.max", "memory.high", "memory.swap.max", "cpu.max", "io.max")
_LIMITING_CONTROLLERS = {"memory", "cpu", "blkio"}
_CLOCK_MARGIN_NS = 1_000_000_000
"""Covers the interpreter's own start, and file systems with coarse times."""

type Stamp = tuple[int, int] | None
type Status = dict[bytes, bytes]


class Imports:
    """What the server's imports depended on: files and environment variables."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self._variables: set[bytes] = set()
        self._stamps: dict[str, Stamp] = {}
        self._has_raced = False

    @contextlib.contextmanager
    def recording(self) -> Iterator[None]:
        """Note the variables that the block reads, and the files of all modules but Python's own."""
        plain, read = type(os.environ), self._variables

        def get_item(environment: os._Environ[str], name: str) -> str:
            read.add(os.fsencode(name))
            return plain.__getitem__(environment, name)

        started_ns = time.time_ns() - _CLOCK_MARGIN_NS
        os.environ.__class__ = type("RecordingEnviron", (plain,), {"__getitem__": get_item})
        try:
            yield
        finally:
            os.environ.__class__ = plain
        names = [name for name in sys.modules if name.partition(".")[0] not in sys.stdlib_module_names]
        files = [getattr(sys.modules[name], "__file__", None) for name in names]
        self._stamps = {path: _stamp(path) for path in (sys.executable, *sys.path, *filter(None, files))}
        self._has_raced = any(stamp[1] >= started_ns for stamp in self._stamps.values() if stamp)

    def are_outdated(self) -> bool:
        """Whether a module has been replaced since the server started, or a package installed."""
        return self._has_raced or any(_stamp(path) != stamp for path, stamp in self._stamps.items())

    def hold_for(self, environment: Mapping[bytes, bytes]) -> bool:
        """Whether the modules would have loaded in the same way in this environment."""
        own = dict(os.environb)
        names = self._variables | {name for name in (*own, *environment) if name.startswith(_LIBRARY_VARIABLES)}
        return all(own.get(name) == environment.get(name) for name in names)


def _stamp(path: str) -> Stamp:
    try:
        status = os.stat(path)  # noqa: PTH116 - hundreds for each command
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


def has_same_confinement(pid: int, status: Status) -> bool:
    """Whether the process has this one's user, privileges, namespaces, root directory, priority and limits."""
    try:
        own = _confinement(os.getpid(), status_of(os.getpid()))
        return _confinement(pid, status) == own and _have_same_cgroup_limits(pid)
    except OSError:
        return False


def status_of(pid: int) -> Status:
    lines = Path(f"/proc/{pid}/status").read_bytes().splitlines()
    return {name: value.strip() for name, _, value in (line.partition(b":") for line in lines)}


def _confinement(pid: int, status: Status) -> tuple[object, ...]:
    process = Path(f"/proc/{pid}")
    root = (process / "root").stat()
    return (
        [status.get(name) for name in _SAME_STATUS],
        {entry.name: os.readlink(entry) for entry in os.scandir(process / "ns")},  # noqa: PTH115 - not a path
        (root.st_dev, root.st_ino),
        (process / "limits").read_bytes(),
        (os.getpriority(os.PRIO_PROCESS, pid), os.sched_getscheduler(pid)),
        _security_label(process),
    )


def _security_label(process: Path) -> bytes | int | None:
    """Return the label of SELinux or AppArmor, or the error of a kernel that has neither."""
    try:
        return (process / "attr/current").read_bytes()
    except OSError as error:
        return error.errno


def _have_same_cgroup_limits(pid: int) -> bool:
    """Each terminal of a desktop has its own cgroup. That does not matter unless one of the two is limited."""
    own, other = _cgroups(os.getpid()), _cgroups(pid)
    for controllers, path in own.items():
        if other.get(controllers) == path:
            continue
        if not _LIMITING_CONTROLLERS.isdisjoint(controllers.split(",")):  # version 1
            return False
        if not controllers and any(map(_is_limited, _with_parents(path) ^ _with_parents(other[controllers]))):
            return False
    return True


def _cgroups(pid: int) -> dict[str, str]:
    lines = os.fsdecode(Path(f"/proc/{pid}/cgroup").read_bytes()).splitlines()
    return {controllers: path for _, controllers, path in (line.split(":", 2) for line in lines)}


def _with_parents(path: str) -> set[Path]:
    return {Path(f"/sys/fs/cgroup{folder}") for folder in (path, *Path(path).parents)}


def _is_limited(cgroup: Path) -> bool:
    values = [file.read_text() for name in _CGROUP_LIMITS if (file := cgroup / name).exists()]
    return not cgroup.is_dir() or any(value.strip() and not value.startswith("max") for value in values)

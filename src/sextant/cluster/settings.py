"""What ``up``, ``down`` and ``status`` know of a cluster: its settings on disk, its supervisor, its readiness."""

import fcntl
import os
import select
import socket
from ipaddress import IPv4Network
from pathlib import Path

import msgspec

from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.foundation.errors import SextantError
from sextant.foundation.files import LockHeldError, write_if_changed

DEFAULT_PORT = 6443
LOOPBACK = "127.0.0.1"
ANY = "0.0.0.0"  # noqa: S104 - only where somebody asked for it
POD_BRIDGE = "sextant0"
POD_CIDR = "10.88.0.0/16"
# This machine's address on the pod bridge: pods reach the API server and cluster DNS there.
GATEWAY = "10.88.0.1"
_LOCK_SECONDS, _LOCK_PAUSE_SECONDS = 10, 0.01


class ClusterSettings(msgspec.Struct, frozen=True):
    """What ``up`` was asked for."""

    port: int = DEFAULT_PORT
    kubelet_port: int = 10250
    node: bool = True
    node_name: str = ""
    node_address: str = LOOPBACK
    host: str = LOOPBACK
    """Where the API server listens besides loopback."""
    server_names: tuple[str, ...] = ()
    """What else the API server's certificate names."""
    node_ip: str = ""
    """What the node gives as its address, "" for the one on the pod bridge: pods and this machine reach that."""
    without: tuple[str, ...] = ()
    """The systems that the user leaves out; ``node`` is true where this machine can run one as well."""
    displaced: tuple[str, ...] = ()
    """Those that others' programs leave no port, this time."""
    added: tuple[str, ...] = ()
    """The optional systems that the user has asked for."""
    advertise_address: str = ""
    """Where other machines of the cluster reach this one, "" while there are none."""
    joined: str = ""
    """The URL of the API server, on a machine that is only a node of another's cluster."""
    pod_cidr: str = POD_CIDR

    @property
    def gateway(self) -> str:
        return str(IPv4Network(self.pod_cidr)[1])

    @property
    def server_url(self) -> str:
        return self.joined or f"https://{LOOPBACK}:{self.port}"

    @property
    def listen_hosts(self) -> list[str]:
        """Loopback is always among them: this machine's kubeconfig and node rely on it."""
        if self.host in (ANY, "localhost"):
            return [ANY if self.host == ANY else LOOPBACK]
        return sorted({LOOPBACK, self.host, self.advertise_address or LOOPBACK})

    @property
    def certificate_names(self) -> tuple[str, ...]:
        own = socket.gethostname() if self.host == ANY else self.host
        return (
            GATEWAY,
            *self.server_names,
            *(name for name in (own, self.advertise_address) if name not in ("", LOOPBACK)),
        )

    @property
    def effective_node_name(self) -> str:
        return self.node_name or socket.gethostname().lower()


def save_settings(layout: Layout, settings: ClusterSettings) -> None:
    write_if_changed(layout.cluster_file, msgspec.json.encode(settings))


def load_settings(layout: Layout) -> ClusterSettings | None:
    """The settings of the last ``up``, or None if there was none."""
    if not layout.cluster_file.exists():
        return None
    return msgspec.json.decode(layout.cluster_file.read_bytes(), type=ClusterSettings)


def require_restore_finished(layout: Layout) -> None:
    """Half a cluster would start as if it were whole, or as a new one."""
    if layout.restore_journal.exists():
        again, forget = to_type("restore", "ARCHIVE", layout=layout), to_type("forget", layout=layout)
        raise SextantError(f"a restore into {layout.root} has not finished: run '{again}' again, or '{forget}'")


def supervisor_pid(layout: Layout) -> int | None:
    """The process that supervises the cluster, or None if nobody does."""
    return lock_holder(layout.supervisor_lock)


def lock_holder(path: Path) -> int | None:
    """The process that holds a lock and has written its pid there, or None if nobody does.

    The lock is the truth: a pid file may outlive its process, a lock cannot.
    """
    if not path.exists():
        return None
    with path.open("r+") as file:
        return int(file.read().strip() or 0) if _is_held(file.fileno()) else None


def _is_held(descriptor: int) -> bool:
    """Asks with a shared lock, so that two who ask at once do not take each other for the holder."""
    if not _try_lock(descriptor, fcntl.LOCK_SH):
        return True
    fcntl.flock(descriptor, fcntl.LOCK_UN)
    return False


def _try_lock(descriptor: int, kind: int) -> bool:
    try:
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


class SupervisorLock:
    """Held by the one supervisor of a data directory for as long as it lives."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def acquire(self) -> bool:
        """Take the lock; False where another supervisor has it.

        Raises:
            LockHeldError: somebody keeps a shared lock for longer than asking takes.

        """
        waited = 0.0
        while not _try_lock(self._fd, fcntl.LOCK_EX):
            if _is_held(self._fd):
                return False
            if waited >= _LOCK_SECONDS:
                raise LockHeldError(
                    f"another process has held a shared lock on {self._path} for {_LOCK_SECONDS} s: "
                    "find it with 'lslocks', end it and try again"
                )
            select.select([], [], [], _LOCK_PAUSE_SECONDS)  # somebody only asks who holds it
            waited += _LOCK_PAUSE_SECONDS
        # In this order the file keeps its block, which a full disk would not give back.
        os.ftruncate(self._fd, os.pwrite(self._fd, f"{os.getpid():<10}".encode(), 0))
        return True

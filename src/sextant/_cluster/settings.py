"""A cluster's saved settings and supervisor lock, shared by ``up``, ``down`` and ``status``."""

import contextlib
import os
import select
import socket
import sys
from collections.abc import Iterator
from ipaddress import IPv4Network
from pathlib import Path

import msgspec

from sextant._cluster.earlier_settings import for_rollback, with_host_paths, with_kubernetes_version
from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockHeldError, write_if_changed
from sextant._shared.kube.kinds.versions.release import NEWEST

if sys.platform != "win32":  # which runs no supervisor, but whose commands use the settings' defaults
    import fcntl

DEFAULT_PORT = 6443
ETCD_CLIENT_PORT, ETCD_PEER_PORT = 2379, 2380
LOOPBACK = "127.0.0.1"
ANY = "0.0.0.0"  # noqa: S104 - only where somebody asked for it
POD_BRIDGE = "sextant0"
# The defaults of a cluster's ranges. Code reads a cluster's own from its ``ClusterSettings``.
CLUSTER_CIDR = "10.88.0.0/15"
SERVICE_CIDR = "10.96.0.0/16"
POD_CIDR = "10.88.0.0/16"
GATEWAY = "10.88.0.1"
_LOCK_VARIABLE = "SEXTANT_SUPERVISOR_LOCK"
_LOCK_SECONDS, _LOCK_PAUSE_SECONDS = 10, 0.01


def _normalised(url: str) -> str:
    return url.lower().rstrip("/").removesuffix(":443")


class ClusterSettings(msgspec.Struct, frozen=True):
    """A cluster's settings, from the flags of ``up``."""

    port: int = DEFAULT_PORT
    kubelet_port: int = 10250
    node: bool = True
    node_name: str = ""
    node_address: str = LOOPBACK
    host: str = LOOPBACK
    """The address on which the API server listens in addition to loopback."""
    server_names: tuple[str, ...] = ()
    """Additional SANs of the API server's certificate."""
    node_ip: str = ""
    """The node's IP. "" means its pod bridge address, which pods and this host can reach."""
    without: tuple[str, ...] = ()
    """The systems that the user disabled. The ``node`` field also requires that this host can run a node."""
    displaced: tuple[str, ...] = ()
    """The systems that were not started this time because their ports are in use."""
    added: tuple[str, ...] = ()
    """The optional systems that the user enabled with ``--with``."""
    advertise_address: str = ""
    """The address at which other nodes reach this machine; "" in a single-machine cluster."""
    joined: str = ""
    """The API server's URL, if this machine joined another cluster as a node."""
    pod_cidr: str = POD_CIDR
    store: str = ""
    """The ``etcd://`` URL of the store, or "" for the embedded one."""
    ha: bool = False
    """Whether the supervisor runs an etcd member, which ``store`` then names."""
    cluster_cidr: str = CLUSTER_CIDR
    """The range of all pods. Its lower half is the first machine's ``pod_cidr``; others get a /24 of the upper half."""
    service_cidr: str = SERVICE_CIDR
    mtu: int = 0
    """The MTU of this machine's pods, or 0 to follow the uplink."""
    max_pods: int = 0
    """How many pods each node of this machine may run, or 0 for ``maxPods`` of ``kubelet.yaml``."""
    disabled: tuple[str, ...] = ()
    """The bundled parts that the user turned off, by their names in ``cluster.bundled.parts``."""
    publish: str = ""
    """The address on which LoadBalancers serve other machines, ``ANY`` for all of this machine's, or "" for none."""
    nodes: int = 1
    """How many nodes this machine runs."""
    node_number: int = 1
    """Which of those nodes the data directory belongs to. A further node has ``joined`` the first one's loopback."""
    host_paths: tuple[str, ...] = ()
    """The node's standard directories, such as /var/lib/kubelet, for which pods get the host's and not the node's."""
    kubernetes_version: str = NEWEST
    """The version of the API. A later release of Sextant keeps it."""

    @property
    def link_cidr(self) -> IPv4Network:
        """The range of the link between this machine's nodes: the last /24 of the cluster's."""
        return IPv4Network((IPv4Network(self.cluster_cidr)[-256], 24))

    @property
    def tunnel_address(self) -> str:
        """The address at which other nodes reach this one, or "" if it is the only one."""
        return str(self.link_cidr[self.node_number]) if self.nodes > 1 else self.advertise_address

    @property
    def gateway(self) -> str:
        """The machine's address on the pod bridge: pods reach the API server and cluster DNS there."""
        return str(IPv4Network(self.pod_cidr)[1])

    @property
    def dns_address(self) -> str:
        """The cluster IP of cluster DNS."""
        return str(IPv4Network(self.service_cidr)[10])

    @property
    def server_url(self) -> str:
        return self.joined or f"https://{LOOPBACK}:{self.port}"

    def leads_here(self, server: str) -> bool:
        """Whether a kubeconfig's ``server`` is this cluster's: its API server, or this machine's API balancer."""
        urls = {self.server_url}
        if self.has_balancer:
            urls |= {f"https://{host}:{self.balancer_port}" for host in (LOOPBACK, "localhost")}
        if not self.joined:
            hosts = filter(None, ("localhost", self.host, self.advertise_address, *self.server_names))
            urls |= {f"https://{host}:{self.port}" for host in hosts}
        return _normalised(server) in map(_normalised, urls)

    @property
    def is_shared(self) -> bool:
        """Whether this is a control plane that others, on other machines, may share the cluster with."""
        return bool(self.store and self.advertise_address)

    @property
    def has_docker_engine(self) -> bool:
        """Whether this machine's node may serve Docker's API. Only the first does: the records allow one writer."""
        if self.is_shared:
            return IPv4Network(self.pod_cidr)[0] == IPv4Network(self.cluster_cidr)[0]
        return not self.joined

    @property
    def has_balancer(self) -> bool:
        """Whether this machine's clients reach the API through the API balancer."""
        return self.is_shared or (bool(self.joined) and self.node_number == 1)

    @property
    def balancer_port(self) -> int:
        """The API balancer's port on loopback: the one after the API server's."""
        return self.port + 1 if self.port < 65535 else self.port - 1

    @property
    def kubelet_address(self) -> str:
        """The kubelet API's listen address. Other machines' API servers reach it on the pod network."""
        return self.gateway if self.is_shared and self.node_address == LOOPBACK else self.node_address

    @property
    def listen_hosts(self) -> list[str]:
        """Return the API server's listen addresses. Loopback is always included, for the local kubeconfig and node."""
        if self.host in (ANY, "localhost"):
            return [ANY if self.host == ANY else LOOPBACK]
        return sorted({LOOPBACK, self.host, self.advertise_address or LOOPBACK})

    @property
    def certificate_names(self) -> tuple[str, ...]:
        own = socket.gethostname() if self.host == ANY else self.host
        return (
            self.gateway,
            str(IPv4Network(self.service_cidr)[1]),
            *self.server_names,
            *(name for name in (own, self.advertise_address) if name not in ("", LOOPBACK)),
        )

    def runs_optional(self, system: str) -> bool:
        """Whether an optional system was enabled, and got its ports."""
        return system in self.added and system not in (*self.without, *self.displaced)

    @property
    def effective_node_name(self) -> str:
        return self.node_name or socket.gethostname().lower()


def save_settings(layout: Layout, settings: ClusterSettings) -> None:
    write_if_changed(layout.cluster_file, msgspec.json.encode(for_rollback(msgspec.to_builtins(settings))))


def load_settings(layout: Layout) -> ClusterSettings | None:
    """Load the settings saved by the last ``sextant up``, or return None if there are none."""
    if not presence.exists(layout.cluster_file):
        return None
    saved = msgspec.json.decode(layout.cluster_file.read_bytes(), type=dict)
    return msgspec.convert(with_kubernetes_version(with_host_paths(saved)), ClusterSettings)


def require_restore_finished(layout: Layout) -> None:
    """Raise if a restore was interrupted. Its partial data could be mistaken for a complete or a new cluster."""
    if layout.restore_journal.exists() and layout.restore_scratch.exists():
        up = to_type("up", layout=layout)
        raise SextantError(f"the restore of a snapshot into {layout.root} has not finished: '{up}' completes it")
    if layout.restore_journal.exists():
        again, forget = to_type("restore", "ARCHIVE", layout=layout), forget_advice(layout)
        raise SextantError(f"a restore into {layout.root} has not finished: run '{again}' again, or {forget}")


def supervisor_pid(layout: Layout) -> int | None:
    """Return the pid of the cluster's supervisor, or None if it is not running."""
    return lock_holder(layout.supervisor_lock)


def lock_holder(path: Path) -> int | None:
    """Return the pid of the lock's holder, or None if it is not held.

    The lock is checked because a pid file alone can be stale.
    """
    if not presence.exists(path):
        return None
    with path.open("r+") as file:
        return int(file.read().strip() or 0) if _is_held(file.fileno()) else None


def _is_held(descriptor: int) -> bool:
    """Test the lock with a shared flock, so that concurrent tests do not mistake each other for the holder."""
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
    """The lock that a data directory's supervisor holds for its lifetime."""

    def __init__(self, path: Path) -> None:
        self._path = path
        heir, _, descriptor = os.environ.pop(_LOCK_VARIABLE, "").partition(":")
        self._fd = int(descriptor) if heir == str(os.getpid()) else os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        os.set_inheritable(self._fd, False)

    @contextlib.contextmanager
    def passed_on(self) -> Iterator[dict[str, str]]:
        """Keep the lock across an execve(2) in the block. Yield the variables by which the next program finds it."""
        os.set_inheritable(self._fd, True)
        try:
            yield {_LOCK_VARIABLE: f"{os.getpid()}:{self._fd}"}
        finally:
            os.set_inheritable(self._fd, False)

    def acquire(self) -> bool:
        """Take the lock; return False if another supervisor holds it.

        Raises:
            LockHeldError: a shared lock is held for longer than a status check takes.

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

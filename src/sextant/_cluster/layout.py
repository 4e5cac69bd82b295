"""The layout of a cluster's data directory."""

import os
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.platform.folders import state_home
from sextant._shared.foundation.platform.processes import is_root
from sextant._shared.foundation.reporting import CommandError

SYSTEM_DATA_DIR = Path("/var/lib/sextant")
RESTORE_SCRATCH = ".restoring"
POD_LOGS_FILE = "run/telemetry-pod-logs.json"
"""The collector's generated configuration for pods' output, below the data directory."""
_MOVABLE = ("store", "etcd", "metrics", "telemetry", "registry", "runtime", "node", "node/volumes")
"""The directories that may be on other disks."""


def default_data_dir() -> Path:
    """Return the default data directory.

    It is ``SEXTANT_DATA_DIR`` if set, else /var/lib/sextant for root, else in the user's state directory.
    """
    if chosen := os.environ.get("SEXTANT_DATA_DIR"):
        return Path(chosen)
    if is_root():
        return SYSTEM_DATA_DIR
    return state_home() / "sextant"


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths of the files and subdirectories in a cluster's data directory."""

    root: Path

    @property
    def pki(self) -> Path:
        return self.root / "pki"

    @property
    def store(self) -> Path:
        return self.root / "store"

    @property
    def etcd(self) -> Path:
        """The directory of the etcd member of ``up --ha``."""
        return self.root / "etcd"

    @property
    def etcd_pki(self) -> Path:
        return self.pki / "etcd"

    @property
    def runtime(self) -> Path:
        return self.root / "runtime"

    @property
    def node(self) -> Path:
        return self.root / "node"

    @property
    def further_nodes(self) -> Path:
        """The parent of the data directories of the further nodes of ``up --nodes``."""
        return self.root / "nodes"

    @property
    def build_cache(self) -> Path:
        return self.root / "build-cache"

    @property
    def snapshots(self) -> Path:
        return self.root / "snapshots"

    @property
    def run(self) -> Path:
        """The directory for pid, lock and socket files, and for the settings of the last ``sextant up``."""
        return self.root / "run"

    @property
    def logs(self) -> Path:
        return self.root / "logs"

    @property
    def kubeconfig(self) -> Path:
        return self.root / "kubeconfig"

    @property
    def cluster_file(self) -> Path:
        """The saved settings of ``up``, so that ``status`` and ``down`` need no flags."""
        return self.run / "cluster.json"

    @property
    def restore_journal(self) -> Path:
        """The journal that exists while a restore is incomplete."""
        return self.root / "restoring.json"

    @property
    def restore_scratch(self) -> Path:
        """The directory that exists from the first step of restoring a snapshot to the last."""
        return self.root / RESTORE_SCRATCH

    @property
    def supervisor_lock(self) -> Path:
        return self.run / "supervisor.lock"

    @property
    def keeper_lock(self) -> Path:
        """The lock held by the init process of a rootless node's namespaces."""
        return self.run / "keeper.lock"

    @property
    def allowed_users(self) -> Path:
        """The directory that names the local users whom the cluster's ports serve besides its owner."""
        return self.run / "allowed-users"

    @property
    def lent_ports(self) -> Path:
        """Where the systems find the containers that have borrowed their ports."""
        return self.run / "lent-ports"

    @property
    def fork_server_socket(self) -> Path:
        """Where short commands reach the fork server."""
        return self.run / "commands.sock"

    @property
    def fork_server_wake_socket(self) -> Path:
        """Where a short command tells the supervisor that it has missed the fork server."""
        return self.run / "commands-wake.sock"

    @property
    def pod_network_socket(self) -> Path:
        """Where the systems get sockets of a rootless node's network."""
        return self.run / "pod-network.sock"

    @property
    def supervisor_log(self) -> Path:
        return self.logs / "supervisor.log"

    @property
    def format_file(self) -> Path:
        return self.run / "format.json"

    @property
    def parts_file(self) -> Path:
        """The state of the supervisor's child processes, for ``status`` and ``up``."""
        return self.run / "parts.json"

    @property
    def api_servers_file(self) -> Path:
        """The API servers that this machine's API balancer has learned."""
        return self.run / "api-servers.json"

    @property
    def digests_in_use(self) -> Path:
        """The digests that the cluster's objects name, which the control plane lists for the registry."""
        return self.run / "registry" / "digests-in-use"

    @property
    def cri_socket(self) -> Path:
        return self.run / "cri.sock"

    @property
    def docker_socket(self) -> Path:
        return self.run / "docker.sock"

    def create(self) -> Layout:
        """Create the data directory and its subdirectories, accessible only to their owner."""
        import shlex  # here and below: every client command loads this module, to find the kubeconfig

        from sextant._cluster.new_directory import require_disk

        require_disk(self.root)
        for path in (self.root, self.store, self.runtime, self.node, self.run, self.logs):
            if path.is_symlink() and not path.exists():
                command = shlex.join(["sextant", "start-afresh", str(path), "--data-dir", str(self.root)])
                raise CommandError(
                    f"{path} is missing: it is a link to {path.readlink()}, whose disk is probably not mounted. "
                    f"Mount the disk; to go on without this data, run '{command}'"
                )
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in _MOVABLE:
            _close_other_disk(self.root / name)
        return self


def _close_other_disk(place: Path) -> None:
    """Give a directory that is a link or a mount point the mode that Sextant would have made it with."""
    if sys.platform != "win32" and (place.is_symlink() or place.is_mount()) and place.is_dir():
        status = place.stat()
        if status.st_mode & 0o077 and status.st_uid == os.geteuid():
            place.chmod(0o700)


def require_owner(root: Path) -> None:
    """Require that the current user owns the data directory, so keys stay private and ownership never gets mixed."""
    if sys.platform != "win32" and root.exists() and (owner := root.stat().st_uid) != os.geteuid():
        raise CommandError(
            f"the data directory {root} belongs to {_user(owner)}, and this is {_user(os.geteuid())}: "
            "run the command as that user or choose another directory with --data-dir"
        )


def _user(uid: int) -> str:
    if sys.platform != "win32":
        import pwd

        with suppress(KeyError):
            return f"{pwd.getpwuid(uid).pw_name} (uid {uid})"
    return f"uid {uid}"

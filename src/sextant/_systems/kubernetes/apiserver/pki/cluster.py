"""The directory of a cluster's keys and certificates."""

import logging
import math
import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._shared.foundation.platform.files import make_private_dir
from sextant._shared.kube.kinds.removed_nodes import epoch_groups
from sextant._systems.kubernetes.apiserver.pki.certificates import (
    KeyPair,
    Subject,
    clock_problem,
    is_current,
    issue,
    load_pair,
    load_private_key,
    new_authority,
    new_key,
    private_key_pem,
    public_key_pem,
    renewal_time,
    renewed_authority,
)
from sextant._systems.kubernetes.apiserver.pki.rotation import chain_of
from sextant._systems.kubernetes.apiserver.pki.witnesses import require_unused

SERVICE_ADDRESS = "10.96.0.1"
SERVER_NAMES = (
    "localhost",
    "127.0.0.1",
    "::1",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
    SERVICE_ADDRESS,
)
ADMIN = Subject("kubernetes-admin", ("system:masters",))
CONTROLLER_MANAGER = Subject("system:kube-controller-manager")
SCHEDULER = Subject("system:kube-scheduler")
# The API server's own identity towards kubelets; bound to system:kubelet-api-admin by its group.
KUBELET_CLIENT = Subject("kube-apiserver-kubelet-client", ("system:masters",))
FRONT_PROXY_CLIENT = Subject("front-proxy-client")
_RENEW_AUTHORITY_SECONDS = 365 * 86400

_log = logging.getLogger("sextant.apiserver.pki")


class ClockBehindError(SextantError):
    """The system clock is earlier than the cluster's creation. No certificate is changed."""


@dataclass(frozen=True, slots=True)
class PairFiles:
    """The paths of a certificate and its key."""

    certificate: Path
    key: Path


class ClusterPKI:
    """A cluster's keys and certificates, created on first use and renewed before they expire.

    A clock before the CA's creation is taken to be wrong, unless a time service confirms it or ``trusts_clock`` is set.
    Then the CA was created while the clock was ahead, and its certificate is dated anew.
    """

    def __init__(self, directory: Path, clock: Clock, *, trusts_clock: bool = False) -> None:
        self._trusts_clock = trusts_clock
        self._directory = directory
        self._clock = clock
        self._authority: KeyPair | None = None
        self.next_renewal = math.inf
        """The Unix time at which the first of the requested certificates is due for renewal."""

    @property
    def ca_file(self) -> Path:
        """The CA certificate file. After a renewal it also holds the previous CA, so old certificates still verify."""
        return self._directory / "ca.crt"

    @property
    def ca_key_file(self) -> Path:
        return self._directory / "ca.key"

    @property
    def service_account_key_file(self) -> Path:
        return self._directory / "sa.key"

    @property
    def service_account_public_key_file(self) -> Path:
        return self._directory / "sa.pub"

    def ensure(self, host_names: Iterable[str] = ()) -> None:
        """Create or renew the CA, keys and certificates that the control plane needs to start."""
        self.authority()
        self.service_account_key()
        self.server(host_names)
        self.kubelet_client()
        self.admin()
        self.controller_manager()
        self.scheduler()

    def authority(self) -> KeyPair:
        """Return the cluster's CA certificate and key.

        Raises:
            ValueError: the files are damaged; a silent replacement would cut off every client.

        """
        if self._authority is None:
            self._authority = self._load_or_make_authority("ca", "kubernetes")
        return self._authority

    def ca_bundle(self) -> bytes:
        self.authority()
        return self.ca_file.read_bytes()

    def front_proxy_authority(self) -> bytes:
        """Return the front-proxy CA certificate, which is always separate from the cluster CA."""
        self._load_or_make_authority("front-proxy-ca", "front-proxy-ca")
        return self._files("front-proxy-ca").certificate.read_bytes()

    def front_proxy_client(self) -> PairFiles:
        """Return the API server's client certificate for extension API servers."""
        authority = load_pair(self.front_proxy_authority(), (self._directory / "front-proxy-ca.key").read_bytes())
        return self._pair("front-proxy-client", FRONT_PROXY_CLIENT, authority)

    def server(self, host_names: Iterable[str] = ()) -> PairFiles:
        """Return the API server's serving certificate, for its default names and ``host_names``."""
        names = tuple(dict.fromkeys([*SERVER_NAMES, *host_names]))
        return self._pair("apiserver", Subject("kube-apiserver", names=names, is_server=True, is_client=False))

    def admin(self) -> PairFiles:
        return self._pair("admin", ADMIN)

    def controller_manager(self) -> PairFiles:
        return self._pair("controller-manager", CONTROLLER_MANAGER)

    def scheduler(self) -> PairFiles:
        return self._pair("scheduler", SCHEDULER)

    def kubelet_client(self) -> PairFiles:
        """Return the API server's client certificate for kubelets."""
        return self._pair("apiserver-kubelet-client", KUBELET_CLIENT)

    def node(self, name: str, addresses: Iterable[str] = ()) -> PairFiles:
        """Return a node's client certificate, which is also its serving certificate for ``addresses``."""
        names = tuple(dict.fromkeys([name, *addresses]))
        groups = ("system:nodes", *epoch_groups(self.node_epoch(name)))
        return self._pair(f"node-{name}", Subject(f"system:node:{name}", groups, names, is_server=True))

    def node_epoch(self, name: str) -> int:
        """Return the epoch that the node's certificates carry."""
        file = self._epoch_file(name)
        return int(file.read_text()) if presence.exists(file) else 0

    def set_node_epoch(self, name: str, epoch: int) -> None:
        """Make the node's certificates carry this epoch from now on; see ``kinds.removed_nodes``."""
        if epoch:
            self._write(self._epoch_file(name), b"%d\n" % epoch, 0o644)

    def _epoch_file(self, name: str) -> Path:
        return self._directory / f"node-{name}.epoch"

    def client(self, file_name: str, common_name: str, organizations: Iterable[str] = ()) -> PairFiles:
        """Return the files of a client certificate, issuing or renewing it if needed.

        ``file_name`` is their base name in the PKI directory. ``common_name`` is the user, ``organizations`` the
        groups.
        """
        return self._pair(file_name, Subject(common_name, tuple(organizations)))

    def service_account_key(self) -> ec.EllipticCurvePrivateKey:
        """The key that signs service-account tokens; never renewed by itself, since tokens in use depend on it."""
        if presence.exists(self.service_account_key_file):
            return load_private_key(self.service_account_key_file.read_bytes())
        require_unused(self.service_account_key_file)
        key = new_key()
        self._write(self.service_account_key_file, private_key_pem(key), 0o600)
        self._write(self.service_account_public_key_file, public_key_pem(key.public_key()), 0o644)
        return key

    def _load_or_make_authority(self, file_name: str, common_name: str) -> KeyPair:
        now, files = self._clock.now(), self._files(file_name)
        if not (presence.exists(files.certificate) and presence.exists(files.key)):
            require_unused(files.certificate if presence.exists(files.key) else files.key)
            return self._make_authority(file_name, common_name, b"")
        pair = load_pair(files.certificate.read_bytes(), files.key.read_bytes())
        problem = clock_problem(pair.certificate, now)
        if problem and not (self._trusts_clock or is_confirmed(now)):
            raise ClockBehindError(problem)
        if problem or now >= pair.certificate.not_valid_after_utc.timestamp() - _RENEW_AUTHORITY_SECONDS:
            why = "begins in the future and is dated anew" if problem else "nears its end and is extended"
            _log.warning("%s %s: copies of it must be replaced", files.certificate, why)
            former, pair = pair, renewed_authority(pair, now)
            self._write(files.certificate, pair.certificate_pem + former.certificate_pem, 0o644)
        due = pair.certificate.not_valid_after_utc.timestamp() - _RENEW_AUTHORITY_SECONDS
        self.next_renewal = min(self.next_renewal, due)
        return pair

    def _make_authority(self, file_name: str, common_name: str, former: bytes) -> KeyPair:
        pair, files = new_authority(common_name, self._clock.now()), self._files(file_name)
        # The certificate first: after a crash between the two files the old key still finds its own certificate
        # further down in the bundle.
        self._write(files.certificate, pair.certificate_pem + former, 0o644)
        self._write(files.key, pair.key_pem, 0o600)
        return pair

    def _files(self, file_name: str) -> PairFiles:
        return PairFiles(self._directory / f"{file_name}.crt", self._directory / f"{file_name}.key")

    def _pair(self, file_name: str, subject: Subject, authority: KeyPair | None = None) -> PairFiles:
        if not file_name or file_name.startswith(".") or "/" in file_name:
            raise ValueError(f"{file_name!r} cannot name a file of keys")
        files = self._files(file_name)
        authority, now = authority or self.authority(), self._clock.now()
        pair = _read_pair(files)
        if pair is None or not is_current(pair, authority, subject, now):
            # Valid from the authority's beginning, as in k3s: a clock that is set back does not invalidate it. And one
            # that is behind now does not shorten its life.
            issued = max(now, pair.certificate.not_valid_before_utc.timestamp()) if pair else now
            issued = min(issued, authority.certificate.not_valid_after_utc.timestamp() - _RENEW_AUTHORITY_SECONDS)
            pair = issue(authority, subject, issued, since=authority.certificate.not_valid_before_utc)
            self._write(files.key, pair.key_pem, 0o600)
            self._write(files.certificate, pair.certificate_pem + chain_of(self._directory, authority), 0o644)
        self.next_renewal = min(self.next_renewal, renewal_time(pair.certificate))
        return files

    def _write(self, path: Path, data: bytes, mode: int) -> None:
        if not self._directory.is_dir():
            make_private_dir(self._directory, parents=True, exist_ok=True)
            self._directory.chmod(0o700)
        write_atomic(path, data, mode=mode)


def _read_pair(files: PairFiles) -> KeyPair | None:
    """Load a certificate and its key.

    Returns None if they are missing or damaged, since a leaf can always be reissued.
    """
    if not (os.path.exists(files.certificate) and os.path.exists(files.key)):  # noqa: PTH110 - hot at start-up
        return None
    try:
        return load_pair(files.certificate.read_bytes(), files.key.read_bytes())
    except ValueError as error:
        _log.warning("making %s anew: %s", files.certificate, error)
        return None

"""Preflight checks for a control plane with its own etcd member, and the installation of etcd."""

from pathlib import Path

from sextant._cluster.ha.programs import PACKAGES
from sextant._cluster.settings import ETCD_CLIENT_PORT, ETCD_PEER_PORT, LOOPBACK, ClusterSettings
from sextant._cluster.supervision.ports import PortInUseError, require_free
from sextant._cluster.supervision.preflight import install_programs
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import report_warning

_SYSTEMD = Path("/run/systemd/system")
"""Exists if systemd is the init system; see sd_booted(3)."""


def install_etcd() -> None:
    """Install Debian's etcd if there is none, and disable the service that its package starts on the same ports."""
    was_there = bool(find_program("etcd"))
    if was_there and find_program("etcdutl"):
        return
    install_programs(PACKAGES, "for high availability")
    if not was_there and find_program("etcd"):
        disable_packaged_service("etcd.service")


def disable_packaged_service(unit: str) -> None:
    """Stop and disable the systemd unit of a package that was just installed, or warn."""
    if not _SYSTEMD.exists():
        return
    done = run_blocking(find_program("systemctl"), "disable", "--now", unit)
    if done.returncode:
        report_warning(f"the package's own {unit} was not disabled: {done.stderr.strip()}")


def require_etcd_ports(settings: ClusterSettings) -> None:
    """Raise if etcd could not listen: the advertised address is not this machine's, or a port is in use."""
    own = settings.advertise_address
    for address, port in ((own, ETCD_PEER_PORT), (own, ETCD_CLIENT_PORT), (LOOPBACK, ETCD_CLIENT_PORT)):
        try:
            require_free(address, port, "")
        except PortInUseError as error:
            raise PortInUseError(
                f"{str(error).partition(';')[0]}; etcd needs this port, and an --advertise-address of this machine "
                "(a packaged etcd stops with 'systemctl disable --now etcd')"
            ) from error

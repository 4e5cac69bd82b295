"""Installs Alertmanager for ``up --install``."""

from typing import Final

from sextant._cluster.defaults.alertmanager import PROGRAMS
from sextant._cluster.supervision.etcd_preflight import disable_packaged_service
from sextant._cluster.supervision.preflight import install_programs
from sextant._shared.foundation.programs import find_program

_PACKAGE: Final = "prometheus-alertmanager"


def install_alertmanager() -> None:
    """Install Debian's Alertmanager if there is none, and disable the service that it starts on the same ports."""
    if any(map(find_program, PROGRAMS)):
        return
    install_programs({_PACKAGE: _PACKAGE}, "for sending alerts")
    if find_program(_PACKAGE):
        disable_packaged_service(f"{_PACKAGE}.service")

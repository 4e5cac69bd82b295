"""The command that installs packages on this Linux distribution. Callers name packages as Debian does."""

import platform
from collections.abc import Mapping
from typing import NamedTuple


class _Manager(NamedTuple):
    """A package manager's commands, and its names for Debian's packages. Unattended, a conflict removes nothing."""

    install: str
    unattended: tuple[str, ...]
    names: Mapping[str, str]


# Without --no-remove, installing runc would remove Docker's containerd.io, which conflicts with it.
_APT = _Manager(
    "apt-get install {} --no-remove",
    ("apt-get update -q", "DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-remove {}"),
    {},
)
_DNF = _Manager(
    "dnf install {}",
    ("dnf install -y --setopt=obsoletes=0 {}",),
    {"iproute2": "iproute", "uidmap": "shadow-utils", "busybox-static": "busybox", "nfs-common": "nfs-utils"},
)
_MANAGERS = {
    "debian": _APT,
    "ubuntu": _APT,
    "fedora": _DNF,
    "rhel": _DNF,
    "suse": _Manager(
        "zypper install {}",
        ("zypper --non-interactive install --no-force-resolution {}",),
        {"uidmap": "shadow", "nfs-common": "nfs-client"},
    ),
    "arch": _Manager(
        "pacman -S {}",
        ("pacman -S --needed --noconfirm {}",),
        {"uidmap": "shadow", "busybox-static": "busybox", "nfs-common": "nfs-utils", "kubernetes-client": "kubectl"},
    ),
}


def install_hint(*packages: str) -> str:
    """Return what a person types, as root, to install packages."""
    if (manager := _manager()) is None:
        return f"install {', '.join(packages)}"
    return manager.install.format(_names(manager, packages))


def install_commands(*packages: str) -> tuple[str, ...]:
    """Return the shell commands that install packages without a question; none on an unknown distribution."""
    if (manager := _manager()) is None:
        return ()
    return tuple(command.format(_names(manager, packages)) for command in manager.unattended)


def _names(manager: _Manager, packages: tuple[str, ...]) -> str:
    return " ".join(manager.names.get(package, package) for package in packages)


def _manager() -> _Manager | None:
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        return None
    families = [release["ID"], *release.get("ID_LIKE", "").split()]
    return next((_MANAGERS[family] for family in families if family in _MANAGERS), None)

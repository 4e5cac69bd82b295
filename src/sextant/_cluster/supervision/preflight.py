"""Preflight checks before a cluster starts: programs, ports and disk space. Failures suggest a fix."""

import os
import shutil
from pathlib import Path
from pkgutil import resolve_name

from sextant._cluster.bundled.parts import POD_NETWORK
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.privileges import PRIVILEGES_REMEDY, missing_privileges
from sextant._cluster.settings import LOOPBACK, ClusterSettings, load_settings
from sextant._cluster.supervision import apt
from sextant._cluster.supervision.backup_schedule import read_schedule
from sextant._cluster.supervision.node_resources import has_pod_network, other_node
from sextant._cluster.supervision.ports import PortInUseError, require_free
from sextant._cluster.supervision.reserve import make_room
from sextant._cluster.systems import API_BALANCER, CONTROL_PLANE, ETCD, NODE, chosen
from sextant._shared.foundation import extras
from sextant._shared.foundation.consent import require_consent
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.linux.elf import is_static_program
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import CommandError, report_progress
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain

NODE_PROGRAMS = {"runc": "runc", "nft": "nftables", "ip": "iproute2"}
EXAMPLE_PROGRAMS = {"busybox": "busybox-static"}
"""The programs, with their packages, that the examples' images are built from."""
BUILD_PROGRAMS = {"buildah": "buildah", "slirp4netns": "slirp4netns"}
"""The Dockerfile builder and the network of its steps, with their packages."""
_COMPANIONS = {"buildah": "?exact-name(netavark)"}
"""What a package only recommends but cannot work without, as an apt pattern, which may match nothing."""
LEAST_FREE_BYTES = 64 << 20
_API_FILES = {
    "admission.yaml": "admission.config:read_admission_settings",
    "audit-policy.yaml": "audit.policy:read_audit_policy",
    "authentication.yaml": "authn.config:read_authentication_config",
    "encryption.yaml": "persistence.ciphers:read_encryption_config",
}


def install_programs(
    wanted: dict[str, str] | None = None, purpose: str = "for running containers and building images"
) -> None:
    """As root, install the missing programs with apt-get, and say so; elsewhere do nothing.

    ``wanted`` maps programs to their packages. By default they are those of a node, of builds and of the examples.
    A dynamically linked busybox is only reported, because the static one's package would remove it.
    The user must have agreed: by ``--install``, or in ``require_consent_to_install``.
    """
    if not wanted and (busybox := find_program("busybox")) and not is_static_program(Path(busybox)):
        remedy = install_hint(EXAMPLE_PROGRAMS["busybox"])
        report_progress(f"the examples need a static busybox, which {busybox} is not: '{remedy}' replaces it")
    missing = _installable(wanted or NODE_PROGRAMS | BUILD_PROGRAMS | EXAMPLE_PROGRAMS)
    if not missing:
        return
    report_progress(f"installing {', '.join(missing)} with apt-get, {purpose}")
    apt.install([*missing, *(_COMPANIONS[package] for package in missing if package in _COMPANIONS)])


def require_consent_to_install(wanted: dict[str, str], *, yes: bool) -> None:
    """Ask the user if ``install_programs`` would install something, and end the command unless they agree."""
    if packages := ", ".join(_installable(wanted)):
        subject = f"apt-get may install {packages}"
        require_consent(f"Install {packages} with apt-get?", yes=yes, subject=subject)


def _installable(wanted: dict[str, str]) -> list[str]:
    """Return the packages of the missing programs, if this process can install packages."""
    if os.geteuid() != 0 or shutil.which("apt-get") is None:
        return []
    return [package for program, package in wanted.items() if not find_program(program)]


def can_run_node() -> bool:
    """Whether this machine can run containers.

    Prints the missing prerequisites, or a warning if isolation is reduced.
    """
    if os.geteuid() != 0:
        return can_run_rootless()
    if privileges := missing_privileges():
        report_progress(f"no node: missing {', '.join(privileges)} ({PRIVILEGES_REMEDY})")
        report_progress("the control plane runs without a node: pods, 'dev' and 'compose' cannot run")
        return False
    missing = [package for program, package in NODE_PROGRAMS.items() if not find_program(program)]
    if missing:
        report_progress(f"no node: missing {', '.join(missing)} ({install_hint(*missing)})")
        return False
    return True


def can_run_rootless() -> bool:
    from sextant._cluster.rootless.limits import expected_controllers, unenforced
    from sextant._cluster.rootless.support import missing, why_isolated

    if lacking := missing():
        for requirement in lacking:
            report_progress(f"no node: missing {requirement.what} (as root: {requirement.remedy})")
        report_progress("the control plane runs without a node")
        return False
    loss = unenforced(expected_controllers())
    report_progress(f"the node is rootless: {loss}; see '{to_type('doctor')}'" if loss else "the node is rootless")
    if lack := why_isolated():
        text = f"pods reach no other networks and images must be loaded: missing {lack.what} (as root: {lack.remedy})"
        report_progress(text)
    return True


def require_protections(layout: Layout) -> None:
    """Raise if a file that protects something is invalid: the cluster must not run without it."""
    _require_api_protections(layout)
    require_confinement_file(layout)


def require_valid_files(layout: Layout, settings: ClusterSettings) -> None:
    """Raise also for a file that a start would ignore. Before a restart, refusing leaves the cluster as it is."""
    require_api_files(layout)
    require_node_files(layout)
    require_confinement_file(layout)
    if settings.node and presence.has_settings(layout.root / "runtime.toml"):
        resolve_name("sextant._cluster.wiring.nodeconfig:runtime_config")(layout)


def require_api_files(layout: Layout) -> None:
    """Raise if one of the API server's configuration files is invalid. Only the needed parsers are imported."""
    _require_api_protections(layout)
    if presence.has_settings(layout.root / "history.yaml"):
        resolve_name("sextant._systems.kubernetes.apiserver.history.config:read_history_config")(
            layout.root / "history.yaml"
        )


def _require_api_protections(layout: Layout) -> None:
    for name, reader in _API_FILES.items():
        if presence.has_settings(layout.root / name):
            resolve_name(f"sextant._systems.kubernetes.apiserver.{reader}")(layout.root / name)


def require_node_files(layout: Layout) -> None:
    """Validate ``kubelet.yaml`` and ``backup.yaml`` before startup, raising if either is invalid."""
    if schedule := read_schedule(layout):
        schedule.require_protected()
    if presence.has_settings(layout.root / "kubelet.yaml"):
        resolve_name("sextant._systems.kubernetes.node.kubeletconfig:read_kubelet_configuration")(
            layout.root / "kubelet.yaml"
        )


def require_confinement_file(layout: Layout) -> None:
    """Validate ``confinement.yaml`` before startup, as an invalid one would crash every sandboxed system."""
    if presence.has_settings(layout.root / "confinement.yaml"):
        resolve_name("sextant._cluster.confinement.profile:load_overrides")(layout)


def require_room(layout: Layout) -> None:
    """Raise if there is too little disk space for a cluster to survive its first writes."""
    make_room(layout)
    free = shutil.disk_usage(layout.root).free
    # A cluster that exists starts anyway: its node and its API are the means of freeing space.
    if free < LEAST_FREE_BYTES and not (layout.store.is_dir() and any(layout.store.iterdir())):
        raise CommandError(
            f"no room for the cluster's state: {free >> 20} MiB are free on the disk of {layout.root}, and at least "
            f"{LEAST_FREE_BYTES >> 20} are needed: delete something there or choose another directory with --data-dir"
        )


def require_extras(settings: ClusterSettings) -> None:
    """Raise if an enabled system needs a Python package extra that is not installed.

    This runs before the settings are saved.
    """
    if lacking := [system for system in chosen(settings) if system.extra and not extras.is_installed(system.extra)]:
        names = ",".join(system.name for system in lacking)
        remedy = extras.how_to_install(",".join(system.extra for system in lacking))
        raise CommandError(f"libraries are missing for {names}: {remedy}, or start with --without {names}")


def require_node(settings: ClusterSettings, layout: Layout) -> None:
    """Raise if the node could never register, or would take over another one's addresses and Service rules."""
    if not settings.node:
        return
    if dns1123_subdomain(name := settings.effective_node_name):
        raise CommandError(
            f"a node cannot be named {name!r}: choose a DNS name of lower-case letters, digits, '-' and '.' with "
            f"--node-name"
        )
    if other := other_node(layout):
        raise CommandError(
            f"the node of the cluster in {other.root} has this machine's pod network: "
            f"stop it with '{to_type('down', layout=other)}', or start a cluster without containers: --without node"
        )
    last = load_settings(layout) or settings
    if (POD_NETWORK in last.disabled) != (POD_NETWORK in settings.disabled) and has_pod_network(layout):
        raise CommandError(
            f"the pod network cannot be changed while it is set up: run '{to_type('down', layout=layout)}' first"
        )


def require_ports(settings: ClusterSettings, layout: Layout | None = None) -> None:
    """Raise if the API server's or the kubelet's port is in use, since that process would only crash-loop."""
    names = [system.name for system in chosen(settings)]
    last = (load_settings(layout) if layout else None) or ClusterSettings()
    if CONTROL_PLANE in names:
        kept = ["--kubelet-port", str(settings.kubelet_port)] if settings.kubelet_port != last.kubelet_port else []
        _require(layout, [*kept, "--port"], settings.port)
    if API_BALANCER in names:
        require_free(LOOPBACK, settings.balancer_port, "--port of 'sextant up' (the API balancer takes the next one)")
    if NODE in names:
        kept = ["--port", str(settings.port)] if settings.port != last.port else []
        alternative = "; or run without containers: --without node"
        _require(layout, [*kept, "--kubelet-port"], settings.kubelet_port, alternative)


def _require(layout: Layout | None, flags: list[str], port: int, otherwise: str = "") -> None:
    another = to_type("up", *flags, str(port + 1000 if port < 64000 else port - 1000), layout=layout)
    require_free(LOOPBACK, port, f"'{another}'{otherwise}")


def without_taken_ports(settings: ClusterSettings) -> list[str]:
    """Return the non-essential systems whose ports are in use, and warn about each."""
    left_out = []
    for system in chosen(settings):
        if system.name in (ETCD, CONTROL_PLANE, NODE, API_BALANCER):
            continue
        try:
            for port in system.ports:
                require_free(LOOPBACK, port, "")
        except PortInUseError as error:
            report_progress(f"no {system.name}: {str(error).partition(';')[0]}")
            left_out.append(system.name)
    return left_out

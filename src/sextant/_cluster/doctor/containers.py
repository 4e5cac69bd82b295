"""The checks of what containers need from a Linux machine. A trial runs once its own prerequisites are there."""

import asyncio
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.doctor import fixes, trials
from sextant._cluster.doctor.findings import Finding
from sextant._cluster.privileges import PRIVILEGES_REMEDY, missing_privileges
from sextant._cluster.rootless import support
from sextant._cluster.rootless.limits import unenforced
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_NETFILTER, ModuleState, module_state
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.platform.processes import is_root
from sextant._shared.foundation.programs import find_program, search_path

_WITHOUT_BRIDGE_NETFILTER = "a Service's pods see the node's address as the caller's"
_DELEGATION_REMEDY = (
    "on a machine with cgroup v2, install dbus-user-session or your distribution's D-Bus for users, "
    "and log in again or run 'loginctl enable-linger'"
)
_CPU_REMEDY = "as root, add 'Delegate=cpu memory pids' to [Service] with 'systemctl edit user@.service', and reboot"


class _Outcome(NamedTuple):
    """What a trial has printed, and why it failed; "" if it did not."""

    result: str
    failure: str


def check_containers() -> Iterator[Finding]:
    if not Path("/proc/self").exists():  # as in a chroot
        yield Finding("/proc", False, "", "mount -t proc proc /proc; until then nothing of containers is checked")
        return
    yield _module("overlayfs", "overlay", "images are copied for each container")
    yield _module("nf_conntrack", "nf_conntrack")
    yield _module(BRIDGE_NETFILTER, BRIDGE_NETFILTER, _WITHOUT_BRIDGE_NETFILTER)
    programs = {name: support.PROGRAMS[name] for name in ("runc", "nft", "ip")}
    if not is_root():
        programs["newuidmap"] = support.PROGRAMS["newuidmap"]
    wanted = programs | {support.OUTSIDE_PROGRAM: support.OUTSIDE_PROGRAM}
    installation = fixes.install(*(package for name, package in wanted.items() if not find_program(name)))
    for name, package in programs.items():
        path = find_program(name)
        yield Finding(name, bool(path), path, install_hint(package), fix=installation)
    privileges = list(_as_root() if is_root() else _rootless())
    yield from privileges
    if all(finding.is_well or finding.is_optional for finding in privileges) and all(map(find_program, programs)):
        yield from _pod_network()
    yield _other_networks(installation)


def _try(name: str) -> _Outcome:
    try:
        done = run_blocking(sys.executable, "-P", "-m", trials.__name__, name, env=os.environ | {"PATH": search_path()})
    except TimeoutError as error:
        return _Outcome("", str(error))
    cause = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
    return _Outcome(done.stdout, cause if done.returncode else "")


def _module(check: str, module: str, loss: str = "") -> Finding:
    """Check a kernel module. ``loss`` is what a node lacks without it, or "" if no node can do without it."""
    state = asyncio.run(module_state(module))
    if state is ModuleState.LOADABLE and module == BRIDGE_NETFILTER and not is_root():
        remedy = f"as root: modprobe {module}; until then {loss}"
        return Finding(check, False, state, remedy, is_optional=True, fix=fixes.load_bridge_netfilter())
    remedy = f"install kmod and the kernel's module {module}" + (f"; until then {loss}" if loss else "")
    return Finding(check, state is not ModuleState.MISSING, state, remedy, is_optional=bool(loss))


def _as_root() -> Iterator[Finding]:
    if missing := missing_privileges():
        yield Finding("isolation", False, ", ".join(missing), PRIVILEGES_REMEDY)
        return
    failure = _try("namespaces").failure
    yield Finding("namespaces", not failure, failure or "tried", PRIVILEGES_REMEDY, failure="failed")
    cgroups = _cgroups()
    yield cgroups
    if not failure and cgroups.is_well:
        yield Finding("isolation", True, "in a user namespace" if is_in_user_namespace() else "full")


def _cgroups() -> Finding:
    if failure := _try("cgroup").failure:
        is_optional = is_in_user_namespace()  # there, a node does without limits
        return Finding("cgroups", False, failure, PRIVILEGES_REMEDY, is_optional, failure="failed")
    tree = CgroupTree()
    if missing := [name for name in ("cpu", "memory", "pids") if name not in tree.controllers]:
        remedy = "enable or delegate these controllers; until then their limits cannot be set"
        return Finding("cgroups", False, ", ".join(missing), remedy, is_optional=True)
    return Finding("cgroups", True, f"version {tree.version}, tried")


def _rootless() -> Iterator[Finding]:
    yield Finding("isolation", True, "rootless (full isolation needs root)")
    sizes = "/".join(str(support.id_range(kind)[1]) for kind in ("subuid", "subgid"))
    usermod = support.ids_remedy()
    yield Finding("user ids", support.has_ids(), sizes, usermod, fix=fixes.Fix("Add subordinate ids", (usermod,)))
    if not support.can_make_namespaces():
        fix = fixes.allow_user_namespaces()
        yield Finding("user namespaces", False, "", support.namespaces_remedy() if fix else PRIVILEGES_REMEDY, fix=fix)
        return
    can_map = support.has_ids() and bool(find_program("newuidmap"))
    failure = _try("namespaces").failure if can_map else ""
    remedy = "newuidmap and newgidmap must be able to gain privileges: check their modes, and NoNewPrivileges"
    yield Finding("user namespaces", not failure, failure or "tried", remedy, failure="failed")
    if can_map and not failure:
        yield _delegated_cgroups()


def _delegated_cgroups() -> Finding:
    result, failure = _try("delegation")
    loss = unenforced(result.split())
    if failure:
        return Finding("cgroups", False, f"{loss}, as {failure}", _DELEGATION_REMEDY, is_optional=True)
    if loss:
        return Finding("cgroups", False, f"{loss}, as systemd does not delegate cpu", _CPU_REMEDY, is_optional=True)
    return Finding("cgroups", True, "delegated by systemd: limits of memory, CPU and processes hold")


def _pod_network() -> Iterator[Finding]:
    result, failure = _try("policy")
    remedy = "install the kernel's modules bridge, veth, nf_tables and nft_ct"
    yield Finding("pod network", not failure, failure or "tried", remedy, failure="failed")
    if not failure:
        remedy = "load br_netfilter, or use a kernel whose br_netfilter works in network namespaces"
        yield Finding("network policy", result == "enforced", result, remedy, is_optional=True, failure="failed")


def _other_networks(installation: fixes.Fix | None) -> Finding:
    """Check the way out of a node's own network namespace, which root's node has only under ``test --containers``."""
    if (lack := support.why_isolated()) is None:
        return Finding("other networks", True, find_program(support.OUTSIDE_PROGRAM))
    fix = installation if lack.what == support.OUTSIDE_PROGRAM else fixes.open_tun_device()
    remedy = f"only for 'sextant test --containers': {lack.remedy}" if is_root() else lack.remedy
    return Finding("other networks", False, lack.what, remedy, is_optional=True, fix=fix)

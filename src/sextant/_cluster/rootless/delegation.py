"""The cgroup of a rootless node: a scope that the user's systemd delegates, as it does for Podman.

In the node's namespaces the scope is the whole of ``/sys/fs/cgroup``, so the agent and the runtime use it as root's do.
The node's own processes are in its child ``init``. systemd removes the scope once its last process has ended.

Small resident processes import this module, so it does without pathlib.
"""

# ruff: noqa: PTH102, PTH123

import os
import select
import socket
import struct
import subprocess

_ROOT = "/sys/fs/cgroup"
_OWN_PROCESSES = "init"
_UNIT_PREFIX = "sextant-node-"
_DEFAULT_SERVICE = "sextant.service"
_NEEDED = frozenset(("memory", "pids"))
"""The controllers without which a node does without cgroups. systemd delegates ``cpu`` too since its version 252."""
_MANAGER = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager")
_POLL_SECONDS = 0.01
_POLLS = 2500


class NotDelegatedError(OSError):
    """The user cannot have a cgroup. The message says why."""


def offered_controllers() -> frozenset[str]:
    """Return the controllers that a new scope of this user would have.

    Raises:
        NotDelegatedError: there can be no such scope.

    """
    uid = os.getuid()
    if not os.access(f"{_ROOT}/cgroup.controllers", os.F_OK):
        raise NotDelegatedError("the machine does not use cgroup v2")
    try:
        offered = _controllers(f"/user.slice/user-{uid}.slice/user@{uid}.service")
    except FileNotFoundError:
        raise NotDelegatedError("no systemd runs for this user") from None
    if missing := _NEEDED - offered:
        raise NotDelegatedError(f"systemd does not delegate the controller {min(missing)}")
    _require_bus(uid)
    return offered


def controllers_of(init: int) -> frozenset[str]:
    """Return the controllers of the node whose init process is ``init``; none if it has no scope."""
    scope = _scope_of(init)
    return _controllers(scope) if scope else frozenset()


def start_scope() -> str:
    """Move this process into a new scope, and return the scope's directory.

    Raises:
        NotDelegatedError: the process stays where it is.

    """
    offered_controllers()
    unit = f"{_UNIT_PREFIX}{os.urandom(6).hex()}.scope"
    # At shutdown, the service that runs the cluster stops the pods in good order before systemd signals the rest.
    services = {name for name in (_DEFAULT_SERVICE, _cgroup_of("self").rpartition("/")[2]) if name.endswith(".service")}
    properties = (
        ("Description", "s", "Sextant rootless node"),
        ("PIDs", "au", "1", str(os.getpid())),
        ("Delegate", "b", "true"),
        ("TasksMax", "t", str(2**64 - 1)),
        ("CollectMode", "s", "inactive-or-failed"),
        ("Before", "as", str(len(services)), *services),
    )
    words = [word for one in properties for word in one]
    _call(os.getuid(), "StartTransientUnit", "ssa(sv)a(sa(sv))", unit, "fail", str(len(properties)), *words, "0")
    for _ in range(_POLLS):  # the call has only queued a job
        if (scope := _cgroup_of("self")).endswith(unit):
            return _ROOT + scope
        select.select([], [], [], _POLL_SECONDS)
    raise NotDelegatedError(f"systemd has not started {unit}: see 'journalctl --user'")


def vacate(scope: str) -> None:
    """Move the processes in the directory ``scope`` to a child, as only an empty cgroup passes controllers on."""
    os.mkdir(f"{scope}/{_OWN_PROCESSES}")
    for pid in _read(f"{scope}/cgroup.procs").split():
        with open(f"{scope}/{_OWN_PROCESSES}/cgroup.procs", "w", encoding="ascii") as file:
            file.write(pid)


def join_scope(init: int) -> None:
    """Move this process to the cgroup of a node's init process, if that node has a scope.

    Only from there may it put containers into their cgroups. systemd moves it, since the user has no right to the
    cgroup of a login session.
    """
    if scope := _scope_of(init):
        uid = int(scope.partition("/user@")[2].partition(".")[0])  # in the node's user namespace, getuid() is 0
        unit = scope.rpartition("/")[2]
        _call(uid, "AttachProcessesToUnit", "ssau", unit, f"/{_OWN_PROCESSES}", "1", str(os.getpid()))


def _scope_of(init: int) -> str:
    """Return the cgroup path of a node's scope, or "" if it has none."""
    scope = _cgroup_of(str(init)).removesuffix(f"/{_OWN_PROCESSES}")
    return scope if scope.rpartition("/")[2].startswith(_UNIT_PREFIX) else ""


def _cgroup_of(process: str) -> str:
    return _read(f"/proc/{process}/cgroup").rpartition("0::")[2].strip()


def _controllers(cgroup: str) -> frozenset[str]:
    return frozenset(_read(f"{_ROOT}{cgroup}/cgroup.controllers").split())


def _read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:
        return file.read()


def _bus(uid: int) -> str:
    """Return the socket of a user's D-Bus. After ``su``, the environment names none, or another user's."""
    return f"/run/user/{uid}/bus"


def _require_bus(uid: int) -> None:
    with socket.socket(socket.AF_UNIX) as bus:
        try:
            bus.connect(_bus(uid))
        except OSError:
            raise NotDelegatedError("this user has no D-Bus session") from None
        peer, _, _ = struct.unpack("iII", bus.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    if not peer:  # systemd would take our process id for another process's
        raise NotDelegatedError("the user's systemd runs outside this PID namespace")


def _call(uid: int, method: str, *arguments: str) -> None:
    command = ["busctl", f"--address=unix:path={_bus(uid)}", "call", *_MANAGER, method, *arguments]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - fixed words
    except OSError as error:
        raise NotDelegatedError(f"busctl cannot be run: {error.strerror}") from None
    if done.returncode:
        raise NotDelegatedError(f"systemd has refused {method}: {done.stderr.strip()}")

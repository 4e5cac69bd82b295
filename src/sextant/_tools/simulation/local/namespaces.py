"""A pod's Linux namespaces, made without privileges. It runs as a script, so it imports only the standard library.

``hold ADDRESS`` creates a user and a network namespace. Its standard input is a Unix socket, on which it reports
success and then answers each byte with a new TCP socket of that network. That is the only way in or out.

``run`` receives a socket on its standard input, reads a ``Plan`` from it, and becomes the plan's program. That closes
the socket; a failure is written to it. A probe's or hook's command first joins the process of its container.

A container's process joins the holder, and gives itself a root directory with the container's volumes.
A user cannot create mount points in the machine's directories. So the root is a tmpfs, in which the directories on the
way to a volume are made anew, and all their other entries are bind mounts of the originals. The mounts are private,
and go with the last process.
"""

import contextlib
import ctypes
import fcntl
import json
import os
import signal
import socket
import struct
import sys
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import NamedTuple

READY = b"\0"
START_ERROR = 128
_CLONE_NEWNS, _CLONE_NEWUTS, _CLONE_NEWUSER, _CLONE_NEWNET = 0x20000, 0x4000000, 0x10000000, 0x40000000
_MS_RDONLY, _MS_NOSUID, _MS_NODEV, _MS_NOEXEC, _MS_REMOUNT = 1, 2, 4, 8, 32
_MS_BIND, _MS_REC, _MS_UNBINDABLE, _MS_SLAVE = 1 << 12, 1 << 14, 1 << 17, 1 << 19
_SIOCSIFFLAGS, _SIOCSIFADDR, _SIOCSIFNETMASK, _IFF_UP = 0x8914, 0x8916, 0x891C, 1

_libc = ctypes.CDLL(None, use_errno=True)


class Plan(NamedTuple):
    """How to start a process. Without ``holder``, it stays in the machine's namespaces."""

    argv: list[str]
    env: dict[str, str]
    directory: str
    holder: int | None = None
    hostname: str = ""
    root: str = ""
    mounts: Sequence[tuple[str, str, bool]] = ()
    """Each has a target, a source, and whether it is read-only. Without a source, new entries there are private."""
    container: int | None = None
    """The process to join."""


def hold(address: str) -> None:
    channel = socket.socket(fileno=0)
    try:
        _create_namespaces()
        _configure_network(address)
    except OSError as error:
        channel.sendall(str(error).encode())
        return
    channel.sendall(READY)
    while channel.recv(1):
        with socket.socket() as made:
            socket.send_fds(channel, [READY], [made.fileno()])


def _create_namespaces() -> None:
    if not hasattr(_libc, "unshare"):
        raise OSError("this is not Linux")
    user, group = os.geteuid(), os.getegid()
    _check("unshare", _libc.unshare(_CLONE_NEWUSER | _CLONE_NEWNET | _CLONE_NEWNS))
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text, "ascii")
    _mount("", "/", _MS_REC | _MS_SLAVE)  # a security module may allow the namespaces and forbid mounts


def _configure_network(address: str) -> None:
    with socket.socket() as control:
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
        for request, value in ((_SIOCSIFADDR, address), (_SIOCSIFNETMASK, "255.255.255.255")):
            fcntl.ioctl(control, request, struct.pack("16sH2x4s16x", b"lo:0", socket.AF_INET, socket.inet_aton(value)))
    with contextlib.suppress(OSError):  # read-only inside a container: a program that needs a low port will say so
        Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").write_text("0", "ascii")


def run() -> None:
    """Become a program. It returns only if that fails."""
    with socket.socket(fileno=os.dup(0)) as carrier:
        channel = socket.socket(fileno=socket.recv_fds(carrier, 1, 1)[1][0])
    os.set_inheritable(channel.fileno(), False)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    plan = Plan(*json.loads(channel.makefile("rb").readline()))
    try:
        if plan.holder and plan.container:
            _join_container(plan.container)
        elif plan.holder:
            _create_container(plan.holder, plan)
        Path(plan.directory).mkdir(parents=True, exist_ok=True)
        os.chdir(plan.directory)
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the program would inherit that
            signal.signal(number, signal.SIG_DFL)
        os.execve(plan.argv[0], plan.argv, plan.env)  # noqa: S606 - the user's own program
    except (OSError, ValueError) as error:
        channel.sendall(os.fsencode(str(error)))


def _create_container(holder: int, plan: Plan) -> None:
    _join(holder, "user", "net")
    _check("unshare", _libc.unshare(_CLONE_NEWNS | _CLONE_NEWUTS))
    socket.sethostname(plan.hostname)  # leader election tells replicas apart by it
    _build_root(plan.root, plan.mounts)
    _mount_terminals(plan.root)
    os.chroot(plan.root)


def _join_container(pid: int) -> None:
    root = os.open(f"/proc/{pid}/root", os.O_RDONLY)
    _join(pid, "user", "net", "uts", "mnt")
    os.fchdir(root)
    os.chroot(".")


def _join(pid: int, *namespaces: str) -> None:
    descriptors = [os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY) for name in namespaces]
    for descriptor in descriptors:
        _check("setns", _libc.setns(descriptor, 0))


def _mount_terminals(root: str) -> None:
    """Give the container pseudoterminals of its own, since a bind mount of the machine's /dev/ptmx opens none."""
    if Path("/dev/pts/ptmx").exists():
        _mount("devpts", f"{root}/dev/pts", _MS_NOSUID | _MS_NOEXEC, "devpts", b"newinstance,ptmxmode=0666")
        _mount(f"{root}/dev/pts/ptmx", f"{root}/dev/ptmx", _MS_BIND)


def _build_root(root: str, mounts: Sequence[tuple[str, str, bool]]) -> None:
    """Make ``root`` show the machine's files and ``mounts``."""
    _mount("", "/", _MS_REC | _MS_SLAVE)  # what the machine unmounts is not kept busy here
    _mount("tmpfs", root, 0, "tmpfs")
    _mount("", root, _MS_UNBINDABLE)  # or else it would appear inside itself
    bound = sorted(mount for mount in mounts if mount[1])
    remade = {Path(target) for target, source, _ in mounts if not source}
    remade |= {parent for target, _, _ in mounts for parent in Path(target).parents}
    _mirror(root, Path("/"), remade, {Path(target) for target, _, _ in bound})
    for target, source, _ in bound:
        _bind(Path(source), Path(root + target))
    for target, _, is_read_only in bound:
        if is_read_only:
            _mount("", root + target, _MS_REMOUNT | _MS_BIND | _MS_RDONLY | _MS_NOSUID | _MS_NODEV | _MS_NOEXEC)


def _mirror(root: str, directory: Path, remade: Collection[Path], hidden: Collection[Path]) -> None:
    for entry in directory.iterdir():
        copy = Path(f"{root}{entry}")
        if entry in hidden:
            continue
        with contextlib.suppress(FileNotFoundError, PermissionError):  # it has just gone, or is not ours to see
            if entry.is_symlink():
                copy.symlink_to(entry.readlink())
            elif entry in remade:
                copy.mkdir()
                _mirror(root, entry, remade, hidden)
            else:
                _bind(entry, copy)


def _bind(source: Path, target: Path) -> None:
    if target.resolve() != target:
        raise OSError(f"a symbolic link is on the way to the mount point {target}")
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        target.mkdir(exist_ok=True)
    else:
        target.touch()
    _mount(str(source), str(target), _MS_BIND | _MS_REC)


def _mount(source: str, target: str, flags: int, kind: str = "", data: bytes | None = None) -> None:
    _check(f"mount {target}", _libc.mount(*map(os.fsencode, (source, target, kind)), ctypes.c_ulong(flags), data))


def _check(call: str, result: int) -> None:
    if result:
        code = ctypes.get_errno()
        raise OSError(code, f"{call}: {os.strerror(code)}")


if __name__ == "__main__":
    if sys.argv[1] == "hold":
        hold(sys.argv[2])
    else:
        run()
        sys.exit(START_ERROR)

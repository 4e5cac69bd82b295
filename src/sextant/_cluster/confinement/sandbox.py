"""Kernel sandboxing: a mount namespace with selected host paths, dropped capabilities and a Landlock domain.

The user id stays 0, so that no file changes its owner. Without capabilities that user still owns root's files and may
connect to root's sockets, and Landlock restricts neither ``chmod`` nor, before Linux 7.1, ``connect``. So paths are
hidden by the namespace, and Landlock only keeps the process from tracing or signalling those outside.
"""

import contextlib
import ctypes
import errno
import os
import signal
import stat
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant._systems.containers.runtime.system.mount_api import (
    MOUNT_ATTR_NOSUID,
    MOUNT_ATTR_RDONLY,
    mount_setattr,
    move_mount,
    open_tree,
)
from sextant._systems.containers.runtime.system.mounts import (
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    MS_RDONLY,
    MS_REC,
    mount,
    run_in_thread,
    unmount,
)

CAPABILITIES = {"CAP_DAC_OVERRIDE": 1, "CAP_NET_BIND_SERVICE": 10}
"""The capabilities that a configuration can require. Neither allows escaping the mount namespace."""

_CLONE_FS, _CLONE_NEWNS, _MS_SLAVE = 0x200, 0x20000, 1 << 19
_CLONE_NEWIPC, _CLONE_NEWUSER, _CLONE_NEWPID, _PR_SET_PDEATHSIG = 0x8000000, 0x10000000, 0x20000000, 1
_CLONE_NEWNET = 0x40000000
_PR_CAPBSET_DROP, _PR_SET_NO_NEW_PRIVS, _CAPABILITY_VERSION_3 = 24, 38, 0x20080522
_LANDLOCK_CREATE_RULESET, _LANDLOCK_ADD_RULE, _LANDLOCK_RESTRICT_SELF = 444, 445, 446
_LANDLOCK_ACCESS_FS_REFER, _LANDLOCK_SCOPE_SIGNAL = 1 << 13, 2
LANDLOCK_SCOPES_ABI = 6
_DEVICE_LINKS = {"fd": "", "stdin": "/0", "stdout": "/1", "stderr": "/2"}

_libc = ctypes.CDLL(None, use_errno=True)


class UnavailableError(OSError):
    """The kernel or an enclosing container does not permit the sandbox.

    The process' view of the file system is unchanged.
    """


@dataclass(frozen=True, slots=True, order=True)
class Grant:
    """A host file or directory that is bind-mounted into a sandbox at ``path``.

    ``source`` is the host path, if different. If it ``is_resolved``, a link that has since come into it is refused.
    """

    path: Path
    is_writable: bool = False
    source: str = ""
    is_resolved: bool = False

    @property
    def host_path(self) -> Path:
        return Path(self.source or self.path)


def unshare_processes() -> None:
    """Give this process' children a PID and an IPC namespace. Without the right to, first enter a user namespace."""
    try:
        _call("unshare", _CLONE_NEWPID | _CLONE_NEWIPC)
    except PermissionError:
        _enter_user_namespace(os.geteuid(), os.getegid())
        _call("unshare", _CLONE_NEWPID | _CLONE_NEWIPC)


@contextlib.contextmanager
def as_root() -> Iterator[None]:
    """Let the programs that the block starts configure new namespaces, if need be as the root of a user namespace."""
    uid, gid = os.geteuid(), os.getegid()
    try:
        _call("unshare", _CLONE_NEWIPC)
        is_privileged = True
    except PermissionError:
        _enter_user_namespace(0, 0)
        is_privileged = False
    yield
    if not is_privileged:
        _enter_user_namespace(uid, gid)


def _enter_user_namespace(uid: int, gid: int) -> None:
    """Move this process into a new user namespace, in which it has these ids."""
    maps = {"setgroups": "deny", "uid_map": f"{uid} {os.geteuid()} 1", "gid_map": f"{gid} {os.getegid()} 1"}
    _call("unshare", _CLONE_NEWUSER)
    for name, text in maps.items():
        Path("/proc/self", name).write_text(text)


def unshare_network() -> None:
    """Move this process into an empty network namespace, which also hides abstract Unix sockets."""
    _call("unshare", _CLONE_NEWNET)


def end_with_parent() -> None:
    """Have the kernel kill this process when its parent ends."""
    _call("prctl", _PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)


def enter_namespace(grants: Iterable[Grant], scratch: Path, writable: Collection[Path] = ()) -> None:
    """Move this single-threaded process into a mount namespace whose read-only root contains only ``grants``.

    ``scratch`` is any directory; it serves as a temporary mount point. If ``writable`` names directories, they are
    created empty, and the root, which is in memory, stays writable.

    Raises:
        UnavailableError: that is not possible here.

    """
    working_directory = Path.cwd()
    with contextlib.ExitStack() as stack:
        try:
            _call("unshare", _CLONE_NEWNS)
            mount("none", "/", flags=MS_REC | _MS_SLAVE)
            trees = _clone_all(grants, stack)
            mount(
                "sandbox", str(scratch), "tmpfs", MS_NOSUID | MS_NODEV, f"mode=755,size={'25%' if writable else '1m'}"
            )
            stack.callback(unmount, scratch)
            _furnish(scratch, (working_directory, *writable))
            _copy_links(Path(sys.executable), scratch)
            os.chdir(scratch)
            _call("pivot_root", b".", b".")
        except OSError as error:
            os.chdir(working_directory)
            raise UnavailableError(str(error)) from error
        stack.pop_all()
    _call("umount2", b".", 2)  # MNT_DETACH: the former root, which lies on top of the new one
    if not writable:
        mount_setattr(Path("/"), recursive=False, add=MOUNT_ATTR_RDONLY)
    _attach_all(trees, ())
    for tree in trees.values():
        os.close(tree)
    os.chdir(working_directory)


def update_namespace(pid: int, grants: Iterable[Grant], revoked: Collection[Path]) -> bool:
    """Refresh the bind mounts in a running process' sandbox: mount ``grants`` and unmount ``revoked``.

    Return False if the process is not sandboxed, or not yet.
    """
    with contextlib.ExitStack() as stack:
        if not is_confined(pid):
            return False
        namespace = stack.enter_context(Path(f"/proc/{pid}/ns/mnt").open("rb"))
        if not is_confined(pid):  # it may have made namespaces of its own meanwhile
            return False
        trees = _clone_all(grants, stack)

        def inside() -> None:
            _call("unshare", _CLONE_FS)
            _call("setns", namespace.fileno(), _CLONE_NEWNS)
            _attach_all(trees, revoked)

        run_in_thread(inside)
    return True


def is_confined(pid: int) -> bool:
    """Whether a process is sandboxed: it has its own root, is in this user namespace, and has dropped capabilities."""
    process = Path(f"/proc/{pid}")
    try:
        return (
            int(process.joinpath("status").read_text().partition("CapBnd:")[2].split()[0], 16).bit_count()
            <= len(CAPABILITIES)
            and not (process / "root").samefile("/")
            and (process / "ns/user").samefile("/proc/self/ns/user")
        )
    except FileNotFoundError, ProcessLookupError:
        return False


def landlock_abi() -> int:
    """Return the version of the kernel's Landlock interface, 0 if it has none."""
    return max(0, int(_libc.syscall(*map(ctypes.c_long, (_LANDLOCK_CREATE_RULESET, 0, 0, 1)))))


def drop_privileges(kept: Collection[str] = ()) -> None:
    """Permanently drop all Linux capabilities except ``kept``, and enter a Landlock domain if supported."""
    numbers = {CAPABILITIES[name] for name in kept}
    _call("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if (abi := landlock_abi()) >= 2:  # the first version cannot allow a rename between directories
        _enter_landlock_domain(abi)
    for number in set(range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1)) - numbers:
        _call("prctl", _PR_CAPBSET_DROP, number, 0, 0, 0)
    mask = sum(1 << number for number in numbers)
    _call("capset", struct.pack("=Ii", _CAPABILITY_VERSION_3, 0), struct.pack("=6I", mask, mask, 0, 0, 0, 0))


def _enter_landlock_domain(abi: int) -> None:
    """Restrict this process with Landlock, which blocks ptrace and ``/proc/PID/root`` access to outside processes.

    ``abi`` is the kernel's Landlock version. The ruleset handles one file access right, because that also forbids
    mounting.
    """
    scopes = _LANDLOCK_SCOPE_SIGNAL if abi >= LANDLOCK_SCOPES_ABI else 0
    attributes = struct.pack("=3Q", _LANDLOCK_ACCESS_FS_REFER, 0, scopes)
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, ruleset := _call(_LANDLOCK_CREATE_RULESET, attributes, len(attributes), 0))
        stack.callback(os.close, root := os.open("/", os.O_PATH | os.O_CLOEXEC))
        _call(_LANDLOCK_ADD_RULE, ruleset, 1, struct.pack("=Qi", _LANDLOCK_ACCESS_FS_REFER, root), 0)
        _call(_LANDLOCK_RESTRICT_SELF, ruleset, 0)


def _furnish(root: Path, directories: Iterable[Path]) -> None:
    for directory in (Path("proc"), Path("dev"), *(path.relative_to("/") for path in directories)):
        (root / directory).mkdir(parents=True, exist_ok=True)
    for name, suffix in _DEVICE_LINKS.items():
        (root / "dev" / name).symlink_to(f"/proc/self/fd{suffix}")
    # Read-only, since most of /proc/sys asks only for user id 0.
    mount("proc", str(root / "proc"), "proc", MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC, "hidepid=ptraceable")


def _copy_links(program: Path, root: Path) -> None:
    """Recreate below ``root`` each link on the way to a program, so that it starts even if a link's folder is hidden.

    A virtual environment can lead to its Python through ``~/.local/bin``, for example. A bind mount of the link would
    not do, since Python looks for its library beside its real path.
    """
    link = program
    while link.is_symlink() and not (copy := root / link.relative_to("/")).is_symlink():
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.symlink_to(program.resolve())
        link = Path(os.path.normpath(link.parent / link.readlink()))


def _clone_all(grants: Iterable[Grant], stack: contextlib.ExitStack) -> dict[Grant, int]:
    """Create a detached bind mount for each granted path that exists, parent directories first.

    Return each mount's file descriptor, which is closed when ``stack`` exits.
    """
    trees = {}
    for grant in sorted(grants, key=lambda grant: (grant.path.resolve() != grant.path, grant)):
        try:
            tree = _clone(grant)
        except FileNotFoundError, NotADirectoryError:
            continue
        stack.callback(os.close, tree)
        attributes = MOUNT_ATTR_NOSUID | (0 if grant.is_writable else MOUNT_ATTR_RDONLY)
        mount_setattr(tree, recursive=True, add=attributes, propagation=_MS_SLAVE)
        trees[grant] = tree
    return trees


def _clone(grant: Grant) -> int:
    if not grant.is_resolved:
        return open_tree(grant.host_path, recursive=True)
    descriptor = os.open(grant.host_path, os.O_PATH | os.O_CLOEXEC)
    try:
        handle = Path(f"/proc/self/fd/{descriptor}")
        if handle.readlink() != grant.host_path:
            raise OSError(f"{grant.host_path} has become a link")
        return open_tree(handle, recursive=True)
    finally:
        os.close(descriptor)


def _attach_all(trees: dict[Grant, int], revoked: Collection[Path]) -> None:
    """Attach the detached bind mounts ``trees`` (descriptors by grant) and unmount the ``revoked`` paths.

    Must run inside the sandbox's mount namespace. Mount points are created through a private, writable clone of the
    read-only root.
    """
    skeleton = open_tree(Path("/"), recursive=False)
    try:
        mount_setattr(skeleton, recursive=False, remove=MOUNT_ATTR_RDONLY)
        os.fchdir(skeleton)
        for path in revoked:
            _detach(path)
        for grant, tree in trees.items():
            if _is_shown(grant.path, tree):
                continue
            _detach(grant.path)
            point = grant.path.relative_to("/")
            point.parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISDIR(os.fstat(tree).st_mode):
                point.mkdir(exist_ok=True)
            else:
                point.touch()
            move_mount(tree, grant.path)
    finally:
        os.close(skeleton)


def _is_shown(path: Path, tree: int) -> bool:
    if not path.exists() or not os.path.samestat(path.stat(), os.fstat(tree)):
        return False
    return os.statvfs(path).f_flag & os.ST_RDONLY == os.fstatvfs(tree).f_flag & os.ST_RDONLY


def _detach(path: Path) -> None:
    """Remove a mount and its mount point; a directory that holds other mount points stays."""
    unmount(path)
    point = path.relative_to("/")
    try:
        point.rmdir() if point.is_dir() else point.unlink()
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ENOTEMPTY):
            raise


def _call(function: str | int, *arguments: int | bytes) -> int:
    """Call a function of the C library by name, or a system call by number."""
    words = [ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments]
    if isinstance(function, str):
        result: int = getattr(_libc, function)(*words)
    else:
        result = _libc.syscall(ctypes.c_long(function), *words)
    if result < 0:
        code, name = ctypes.get_errno(), function if isinstance(function, str) else f"system call {function}"
        raise OSError(code, f"{name}: {os.strerror(code)}")
    return result

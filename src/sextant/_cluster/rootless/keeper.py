"""Creates and holds a rootless node's namespaces: ``python3 -I -S keeper.py DIRECTORY UID_MAP GID_MAP``.

The keeper is PID 1 of the PID namespace, so killing it ends all of the node's processes, containers, mounts and
networks. It locks DIRECTORY/keeper.lock and writes its pid there. The command returns once the namespaces are ready.
Without arguments, it only tests whether this user may create them.
"""

import contextlib
import ctypes
import fcntl
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable

if __name__ == "__main__":  # isolated mode knows no package path
    sys.path.insert(0, __file__.rpartition("/sextant/")[0])

from sextant._cluster.rootless import delegation
from sextant._systems.containers.runtime.monitor.namespaces import check, raise_loopback

LOCK_SECONDS = 10
CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x10000000, 0x20000000, 0x40000000
CLONE_NEWCGROUP = 0x2000000
MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_BIND, MS_REC, MS_SLAVE = 2, 4, 8, 0x1000, 0x4000, 0x80000
PR_SET_DUMPABLE = 4
# Where slirp4netns answers DNS questions, by the machine's own resolvers.
RESOLVER = "10.0.2.3"
_RESOLVER_CHECK_SECONDS = 1
_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 1.0, 30.0
SLIRP = ("slirp4netns", "--configure", "--mtu=65520", "--disable-host-loopback", "--netns-type=path")

libc = ctypes.CDLL(None, use_errno=True)


def fork(work: Callable[[], None]) -> int:
    """Run ``work`` in a forked child and return the child's pid.

    If ``work`` raises, the child prints the error and exits with 1.
    """
    pid = os.fork()
    if pid:
        return pid
    try:
        work()
    except BaseException as problem:  # noqa: BLE001 - a forked child must end here and tell why
        sys.stderr.write(f"{problem}\n")
        os._exit(1)
    os._exit(0)


def succeeded(pid: int) -> bool:
    return os.waitpid(pid, 0)[1] == 0


def take_lock(lock: int) -> None:
    """Take an exclusive flock on the descriptor ``lock``, waiting for processes that only test it.

    Exit if another process keeps holding it.
    """
    for _ in range(LOCK_SECONDS * 100):
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            select.select([], [], [], 0.01)
        else:
            return
    sys.exit(f"another process has held keeper.lock for {LOCK_SECONDS} s: find it with 'lslocks'")


def main(directory: str, uid_map: str, gid_map: str) -> int:
    os.chdir(directory)
    lock = os.open("keeper.lock", os.O_RDWR | os.O_CREAT, 0o600)
    take_lock(lock)
    return run_as_node(uid_map, gid_map, lambda: make_pid_namespace(lock))


def run_as_node(uid_map: str, gid_map: str, work: Callable[[], None]) -> int:
    """Like ``run_in_user_namespace``. Where systemd delegates cgroups, ``work`` has a tree of its own."""
    try:
        scope = delegation.start_scope()
    except delegation.NotDelegatedError as reason:
        os.write(2, f"the node has no cgroups: {reason}\n".encode())
        return run_in_user_namespace(uid_map, gid_map, work)

    def with_cgroups() -> None:
        separate_cgroups(scope)
        work()

    return run_in_user_namespace(uid_map, gid_map, with_cgroups)


def separate_cgroups(scope: str) -> None:
    """Make this process's cgroup, whose directory is ``scope``, the root of its tree."""
    check(libc.unshare(CLONE_NEWCGROUP | CLONE_NEWNS), "make a cgroup namespace")
    delegation.vacate(scope)
    check(libc.mount(os.fsencode(scope), b"/sys/fs/cgroup", None, MS_BIND, None), "mount the node's cgroups")


def run_in_user_namespace(uid_map: str, gid_map: str, work: Callable[[], None]) -> int:
    """Run ``work`` in a child that is root of a new user namespace, and return the exit code."""
    unshared, go = os.pipe(), os.pipe()

    def inside() -> None:
        os.close(go[1])
        check(libc.unshare(CLONE_NEWUSER), "make a user namespace")
        os.write(unshared[1], b".")
        if os.read(go[0], 1):
            work()

    maker = fork(inside)
    os.close(unshared[1])
    if os.read(unshared[0], 1):
        # only a process outside may give the namespace more ids than the user's own
        for program, ids in (("newuidmap", uid_map), ("newgidmap", gid_map)):
            if subprocess.run([program, str(maker), *ids.split()], check=False).returncode:  # noqa: S603 - from /etc/subuid
                return 1
        os.write(go[1], b".")
    os.close(go[1])
    return 0 if succeeded(maker) else 1


def make_pid_namespace(lock: int) -> None:
    """Fork the init process of a new PID namespace, and wait until it is ready.

    Its pid is written to the lock file that is open as the descriptor ``lock``.
    """
    check(libc.unshare(CLONE_NEWPID | CLONE_NEWNS), "make pid and mount namespaces")
    reader, writer = os.pipe()
    keeper = fork(lambda: keep(writer, lock))
    os.ftruncate(lock, 0)
    os.pwrite(lock, str(keeper).encode(), 0)
    os.close(writer)
    if not os.read(reader, 1):
        raise OSError("the namespaces were not made")


def keep(ready: int, lock: int) -> None:
    os.setsid()
    separate_mounts()
    separate_network()
    # the change of namespaces has closed the process to others of the same user, and the node has to enter
    check(libc.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0), "prctl")
    os.write(ready, b".")
    os.closerange(0, lock)
    os.closerange(lock + 1, 256)
    os.chdir("/")
    reap()


def separate_mounts() -> None:
    check(libc.mount(b"none", b"/", None, MS_REC | MS_SLAVE, None), "separate mounts")
    check(libc.mount(b"proc", b"/proc", b"proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, None), "mount /proc")


def separate_network() -> None:
    """Move PID 1 to a new network namespace, with a way out if slirp4netns works. Writes ./resolv.conf."""
    unshared, connected = os.pipe(), os.pipe()
    fork(lambda: connect_outside(unshared[0], connected[1]))
    os.close(connected[1])
    # slirp4netns stays behind in both namespaces, since it must go on reading the machine's resolv.conf
    check(libc.unshare(CLONE_NEWNET | CLONE_NEWNS), "make a network namespace")
    raise_loopback()
    os.write(unshared[1], b".")
    if os.read(connected[0], 1):
        use_resolver()


def connect_outside(unshared: int, connected: int) -> None:
    """Run slirp4netns, which gives the network namespace outbound connectivity, and start it again whenever it ends.

    This first waits on the pipe ``unshared`` for the namespace to exist. It writes to the pipe ``connected`` once the
    first slirp4netns is ready, and gives up if that one fails.
    """
    os.read(unshared, 1)
    slirp, is_ready = _start_slirp()
    if not is_ready:
        return
    os.write(connected, b".")
    os.closerange(3, 256)  # the keeper's lock, and the pipes that its starter waits on
    os.chdir("/")
    pause = 0.0
    while True:
        code = slirp.wait()
        pause = _FIRST_PAUSE_SECONDS if is_ready else min(pause * 2, _LONGEST_PAUSE_SECONDS)
        with contextlib.suppress(OSError):  # a full disk must not cost the network
            os.write(2, f"{SLIRP[0]} has ended with {code}, and is started again in {pause:g} s\n".encode())
        select.select([], [], [], pause)
        try:
            slirp, is_ready = _start_slirp()
        except OSError:  # the program is missing, as during its upgrade
            is_ready = False


def _start_slirp() -> tuple[subprocess.Popen[bytes], bool]:
    """Return a new slirp4netns once it is ready or has failed, and whether it is ready."""
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb", 0) as readiness:
        try:
            command = [*SLIRP, f"--ready-fd={writer}", "/proc/1/ns/net", "tap0"]
            slirp = subprocess.Popen(command, pass_fds=[writer])  # noqa: S603 - fixed words
        finally:
            os.close(writer)
        return slirp, bool(readiness.read(1))


def use_resolver() -> None:
    """Set the namespace's DNS resolver, since one on the host's loopback is unreachable from it.

    When the network changes, systemd-resolved and NetworkManager replace the machine's file or the link to it. That
    detaches the mount, so a timer renews it for as long as this process lives.
    """
    with open("resolv.conf", "w", encoding="ascii") as file:  # noqa: PTH123 - pathlib costs this process memory
        file.write(f"nameserver {RESOLVER}\n")
    own = os.path.realpath("resolv.conf")

    def renew(*_: object) -> None:
        with contextlib.suppress(OSError):  # the next tick tries again, while an error would end every container
            _mount_resolver(own)

    _mount_resolver(own)
    signal.signal(signal.SIGALRM, renew)
    signal.setitimer(signal.ITIMER_REAL, _RESOLVER_CHECK_SECONDS, _RESOLVER_CHECK_SECONDS)


def _mount_resolver(own: str) -> None:
    place = "/etc/resolv.conf"
    if os.path.exists(place) and not os.path.samefile(place, own):  # noqa: PTH110, PTH121 - pathlib costs memory
        check(libc.mount(os.fsencode(own), place.encode(), None, MS_BIND, None), "mount resolv.conf")


def reap() -> None:
    signal.signal(signal.SIGCHLD, lambda *_: None)
    while True:
        try:
            os.wait()
        except ChildProcessError:
            signal.pause()


def attempt() -> int:
    """Test whether this user can create the rootless namespaces, and return the exit code: 0 if so.

    Distributions restrict them in different ways, some only partly.
    """
    maps = {"setgroups": "deny", "uid_map": f"0 {os.getuid()} 1", "gid_map": f"0 {os.getgid()} 1"}
    check(libc.unshare(CLONE_NEWUSER | CLONE_NEWPID | CLONE_NEWNS | CLONE_NEWNET), "make namespaces")
    for name, text in maps.items():
        with open(f"/proc/self/{name}", "w", encoding="ascii") as file:  # noqa: PTH123 - pathlib costs this process memory
            file.write(text)
    return 0 if succeeded(fork(separate_mounts)) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if sys.argv[1:] else attempt())

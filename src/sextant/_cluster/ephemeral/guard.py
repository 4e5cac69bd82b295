"""Holds an ephemeral cluster's namespaces: ``python -m ... DATA_DIR CGROUP CHANNEL UID_MAP GID_MAP COMMAND...``.

The guard forks the init process of new PID, mount, network, IPC and UTS namespaces, and kills it when standard input
ends. With init, the kernel removes every process, mount, link and firewall rule. The guard deletes the rest: cgroups
and files. Given id maps, it is root of a user namespace, and so may delete what any container has written.

Init runs the command and sends its exit code as one byte on the socket CHANNEL. It answers each byte that it receives
there with a TCP socket of its network.
"""

import contextlib
import os
import select
import signal
import socket
import sys
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.rootless import keeper
from sextant._cluster.rootless.enter import PR_SET_PDEATHSIG
from sextant._cluster.sealed.mark import init_pid_file, is_sealed
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.linux.cgroups import DEFAULT_ROOT, CgroupTree
from sextant._shared.foundation.syscalls import pidfd_open, unshare
from sextant._systems.containers.runtime.monitor.namespaces import CLONE_FLAGS, check, raise_loopback

_MS_SHARED = 0x100000
_POLL_SECONDS = 0.05
_CGROUP_ATTEMPTS = 200


def main(data_dir: str, cgroup: str, channel: str, uid_map: str, gid_map: str, *command: str) -> int:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)  # the command would inherit SIG_IGN
    work = partial(_guard, Path(data_dir), cgroup, socket.socket(fileno=int(channel)), command)
    if uid_map:
        return keeper.run_as_node(uid_map, gid_map, work)
    return 0 if keeper.succeeded(keeper.fork(work)) else 1


def _guard(data_dir: Path, cgroup: str, channel: socket.socket, command: Sequence[str]) -> None:
    check(keeper.libc.unshare(keeper.CLONE_NEWPID), "make a PID namespace")
    init = keeper.fork(partial(_init, data_dir, channel, command))
    has_ended = pidfd_open(init)
    if is_sealed(Layout(data_dir)):
        init_pid_file(Layout(data_dir)).write_text(str(init))
    select.select([sys.stdin.fileno(), has_ended], [], [])
    os.kill(init, signal.SIGKILL)
    while not select.select([has_ended], [], [], _POLL_SECONDS)[0]:
        _thaw(_cgroups(data_dir, cgroup))
    os.waitpid(init, 0)
    channel.shutdown(socket.SHUT_RDWR)
    sys.stdin.buffer.read()  # if init has failed, the starter wants the logs
    try:
        for name in _cgroups(data_dir, cgroup):
            _remove_cgroup(name)
    finally:
        remove_tree(data_dir)


def _cgroups(data_dir: Path, of_pods: str) -> list[str]:
    """Return the pods' cgroup, and those of the test containers of runtimes that were just starting."""
    bundles = [*data_dir.glob("runtime/probe-*"), *data_dir.glob("nodes/*/runtime/probe-*")]
    return [of_pods, *(f"sextant-{bundle.name}" for bundle in bundles)]


def _thaw(cgroups: Sequence[str]) -> None:
    """On cgroup v1 a frozen process does not die, and whoever froze it for a moment has been killed."""
    for name in cgroups:
        for state in (DEFAULT_ROOT / "freezer" / name).rglob("freezer.state"):
            state.write_text("THAWED")


def _remove_cgroup(name: str) -> None:
    tree = CgroupTree()
    for _ in range(_CGROUP_ATTEMPTS):
        if not tree.version or tree.remove(name):
            return
        select.select([], [], [], _POLL_SECONDS)
    raise OSError(f"the cgroup /{name} is still in use")


def _init(data_dir: Path, channel: socket.socket, command: Sequence[str]) -> None:
    check(keeper.libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0), "prctl")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.closerange(3, channel.fileno())
    os.closerange(channel.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
    channel.set_inheritable(False)
    unshare(keeper.CLONE_NEWNS | CLONE_FLAGS["ipc"] | CLONE_FLAGS["uts"])
    keeper.separate_mounts()
    if is_sealed(Layout(data_dir)):
        unshare(keeper.CLONE_NEWNET)
        raise_loopback()
        check(keeper.libc.prctl(keeper.PR_SET_DUMPABLE, 1, 0, 0, 0), "prctl")  # so that its starter may enter
    else:
        with contextlib.chdir(data_dir / "run"):
            keeper.separate_network()
    # for mountPropagation between pods; the mounts remain slaves of the machine's
    check(keeper.libc.mount(b"none", b"/", None, keeper.MS_REC | _MS_SHARED, None), "share mounts")
    starter = os.posix_spawn(command[0], list(command), os.environ)
    while (ended := os.wait())[0] != starter:
        pass
    channel.send(bytes([os.waitstatus_to_exitcode(ended[1]) & 0xFF]))
    threading.Thread(target=_hand_out_sockets, args=[channel], daemon=True).start()
    keeper.reap()


def _hand_out_sockets(channel: socket.socket) -> None:
    while channel.recv(1):
        with socket.socket() as inside:
            socket.send_fds(channel, [b"."], [inside.fileno()])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

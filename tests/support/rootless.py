"""An ordinary user for tests: the system's ``daemon``, with a range of ids in a mount namespace of the test."""

import contextlib
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.support.clusters import CHECKOUT, why_no_node
from tests.support.peers import PEERS

USER = "daemon"
BECOME = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
# An address of the machine that is not on its loopback, for what pods may reach.
OUTSIDE = "192.0.2.1"


def why_not_rootless() -> str:
    """Why this machine cannot run a rootless node, "" if it can; asked only where root's can run."""
    missing = [name for name in ("newuidmap", "setpriv", "slirp4netns", "curl") if shutil.which(name) is None]
    if missing or why_no_node():
        return f"not installed: {', '.join(missing)}" if missing else why_no_node()
    attempt = [*BECOME, "unshare", "--user", "--map-root-user", "--mount", "--pid", "--fork", "--mount-proc", "true"]
    is_allowed = subprocess.run(attempt, capture_output=True, cwd="/", check=False).returncode == 0
    return "" if is_allowed else "ordinary users may not make user namespaces here"


def closed_parent(path: Path) -> Path | None:
    """The first directory above ``path`` that other users may not pass."""
    return next((parent for parent in reversed(path.parents) if not parent.stat().st_mode & 0o001), None)


def preparation(scratch: Path) -> str:
    """A shell script that makes the machine as an ordinary user finds it, in the mount namespace that it runs in."""
    ids = scratch / "ids"
    ids.write_text(f"{USER}:100000:65536\n")
    lines = ["set -e", "ip link set lo up", f"ip address add {OUTSIDE}/32 dev lo"]
    lines += [f"mount --bind {ids} /etc/{table}" for table in ("subuid", "subgid")]
    lines += [f"mknod -m 666 {scratch}/tun c 10 200", f"mount --bind {scratch}/tun /dev/net/tun"]
    folders = filter(Path.exists, (Path(sys.base_prefix), CHECKOUT, PEERS))
    needed = {path: closed for path in folders if (closed := closed_parent(path))}
    for number, path in enumerate(needed):
        lines += [f"mkdir {scratch}/{number}", f"mount --bind {path} {scratch}/{number}"]
    lines += [f"mount -t tmpfs -o mode=755 none {closed}" for closed in set(needed.values())]
    lines += [f"mkdir -p {path} && mount --move {scratch}/{number} {path}" for number, path in enumerate(needed)]
    return "\n".join([*lines, "echo ready", "exec sleep infinity"])


@contextlib.contextmanager
def ordinary_machine() -> Iterator[tuple[Path, list[str]]]:
    """Yield a home folder of the user, and what runs a command as root in the prepared namespaces."""
    user = pwd.getpwnam(USER)
    with tempfile.TemporaryDirectory() as name, tempfile.TemporaryDirectory() as home:
        Path(name).chmod(0o755)
        os.chown(home, user.pw_uid, user.pw_gid)
        command = ["unshare", "--net", "--mount", "sh", "-c", preparation(Path(name))]
        holder = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        try:
            assert holder.stdout is not None
            assert holder.stdout.readline() == "ready\n"
            yield Path(home), ["nsenter", f"--target={holder.pid}", "--net", "--mount"]
        finally:
            holder.kill()
            holder.communicate()


@contextlib.contextmanager
def acting_as(user: int) -> Iterator[None]:
    """Give the sockets that are made in this block to another user. It needs root."""
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)

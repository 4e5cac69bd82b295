"""Whether this process has root's privileges, which the tests marked ``root`` need.

The user ID does not tell: root in an unprivileged container can neither mount nor make a namespace. So both are tried.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from functools import cache

# The mounts end with their namespace.
ATTEMPT = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "mount", "-t", "tmpfs", "-o", "size=4k"]


@cache
def why_unprivileged() -> str:
    """Return why this process lacks root's privileges, or "" if it has them."""
    if sys.platform != "linux":
        return "needs Linux"
    if os.geteuid() != 0:
        return "needs root"
    for program in ("unshare", "mount"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    if subprocess.run([*ATTEMPT, "none", tempfile.gettempdir()], capture_output=True, check=False).returncode != 0:
        return "root may not make namespaces and mounts here"
    if not _can_write_cgroups():
        return "root may not make cgroups here"
    return ""


def _can_write_cgroups() -> bool:
    """With cgroup v1 the top folder is read-only, and each controller has a mount below it."""
    return any(os.access(f"/sys/fs/cgroup/{top}/cgroup.procs", os.W_OK) for top in (".", "memory"))

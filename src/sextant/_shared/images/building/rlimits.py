"""The resource limits that ``RUN`` gets from buildah, and from Podman, which builds with buildah's code."""

import asyncio
import os
import re
import resource
import sys
from pathlib import Path

from sextant._shared.foundation.linux.privileges import can_raise_hard_limits
from sextant._shared.foundation.programs import run_program

_BUILDAH_DEFAULT = 1 << 20
_PID_MAX = Path("/proc/sys/kernel/pid_max")


async def ulimit_options(builder: str) -> list[str]:
    """Return the ``--ulimit`` options that keep ``RUN`` within hard limits which root may not raise.

    As root, buildah 1.35 and later ask for ``_BUILDAH_DEFAULT`` files and processes, and fail if that is denied.
    The ``default_ulimits`` of containers.conf stay as they are.
    """
    if sys.platform != "linux" or os.geteuid() != 0 or can_raise_hard_limits():
        return []
    limits = {}
    if 0 <= (files := resource.getrlimit(resource.RLIMIT_NOFILE)[1]) < _BUILDAH_DEFAULT:
        limits["nofile"] = files
    if 0 <= (processes := resource.getrlimit(resource.RLIMIT_NPROC)[1]) < _BUILDAH_DEFAULT:
        # Older versions lower their own hard limit to pid_max, and could not raise it again.
        limits["nproc"] = min(processes, int(await asyncio.to_thread(_PID_MAX.read_text)))
    configured = await _configured_limits(builder) if limits else []
    return [f"--ulimit={name}={limit}:{limit}" for name, limit in limits.items() if name not in configured]


async def _configured_limits(builder: str) -> list[str]:
    """Return the names of the limits that the builder has defaults for. Its help shows them, from whichever file."""
    usage = (await run_program(builder, "build", "--help", own_group=True)).out.decode(errors="replace")
    defaults = re.search(r"--ulimit .*\(default \[(.*)\]\)", usage)
    return re.findall(r"(\w+)=", defaults[1]) if defaults else []

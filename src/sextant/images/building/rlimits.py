"""The resource limits that ``RUN`` gets from buildah, and from Podman, which builds with buildah's code."""

import os
import resource
import sys
from pathlib import Path

from sextant.foundation.privileges import can_raise_hard_limits

_BUILDAH_DEFAULT = 1 << 20
_PID_MAX = Path("/proc/sys/kernel/pid_max")


def ulimit_options() -> list[str]:
    """Return the ``--ulimit`` options that keep ``RUN`` within hard limits which root may not raise.

    As root, buildah 1.35 and later ask for ``_BUILDAH_DEFAULT`` files and processes, and fail if that is denied.
    """
    if sys.platform != "linux" or os.geteuid() != 0 or can_raise_hard_limits():
        return []
    limits = {}
    if 0 <= (files := resource.getrlimit(resource.RLIMIT_NOFILE)[1]) < _BUILDAH_DEFAULT:
        limits["nofile"] = files
    if 0 <= (processes := resource.getrlimit(resource.RLIMIT_NPROC)[1]) < _BUILDAH_DEFAULT:
        # Older versions lower their own hard limit to pid_max, and could not raise it again.
        limits["nproc"] = min(processes, int(_PID_MAX.read_text()))
    return [f"--ulimit={name}={limit}:{limit}" for name, limit in limits.items()]

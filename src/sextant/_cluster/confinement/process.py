"""Sandboxes a system's process at startup, before it reads any input."""

import contextlib
import os
import sys
import tempfile
from pathlib import Path

from sextant._cluster.confinement import sandbox
from sextant._cluster.confinement.profile import profile_of
from sextant._cluster.layout import Layout, default_data_dir
from sextant._cluster.systems import CONFINE_VARIABLE, SYSTEMS, System
from sextant._shared.foundation.files.trees import remove_path


def confine_as_told() -> None:
    """Enter the sandbox of the system whose name the supervisor passed in an environment variable."""
    name = os.environ.pop(CONFINE_VARIABLE)
    confine({system.name: system for system in SYSTEMS}[name], Layout(default_data_dir()))


def confine(system: System, layout: Layout) -> None:
    """Sandbox this single-threaded root process as far as possible. Warn of each restriction that is not applied."""
    profile, scratch = profile_of(system, layout), system.scratch(layout)
    if profile.obstacle:
        _warn(f"{system.name} is not confined: {profile.obstacle}")
        return
    try:
        sandbox.enter_namespace(profile.grants, scratch)
    except sandbox.UnavailableError as error:
        _warn(f"{system.name} is not confined: that needs Linux 5.12 and the right to make mount namespaces ({error})")
        return
    sandbox.drop_privileges(profile.capabilities)
    _use_scratch(scratch)
    for problem in (*profile.problems, *profile.warnings):
        _warn(problem)
    for capability, reason in profile.capabilities.items():
        _warn(f"{system.name} keeps {capability}: {reason}")
    if (abi := sandbox.landlock_abi()) < sandbox.LANDLOCK_SCOPES_ABI:
        tracing = ", and trace those without capabilities" if abi < 2 else ""
        _warn(f"{system.name} can signal root's processes{tracing}: this kernel lacks the Landlock of Linux 6.12")


def _use_scratch(scratch: Path) -> None:
    """Point ``TMPDIR`` at the scratch directory and delete the previous run's temporary files.

    Call it only inside the sandbox, since that run may have left symlinks there.
    """
    (temporary := scratch / "tmp").mkdir(exist_ok=True)
    for entry in temporary.iterdir():
        remove_path(entry)
    # A cache of its own: the node runs the compiled WebAssembly that it finds in root's.
    os.environ.update(TMPDIR=str(temporary), XDG_CACHE_HOME=str(scratch / "cache"))
    tempfile.tempdir = None


def _warn(text: str) -> None:
    with contextlib.suppress(OSError):  # the log may be on a full disk
        sys.stderr.write(f"warning: {text}\n")  # each system configures logging later, in its own way

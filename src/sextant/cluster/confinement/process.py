"""Confining the process of a system, at its start and before it has read any input."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from sextant.cluster.confinement import sandbox
from sextant.cluster.confinement.profile import profile_of
from sextant.cluster.layout import Layout, default_data_dir
from sextant.cluster.systems import CONFINE_VARIABLE, SYSTEMS, System


def confine_as_told() -> None:
    """Enter the confinement of the system that the supervisor names in the environment."""
    name = os.environ.pop(CONFINE_VARIABLE)
    confine({system.name: system for system in SYSTEMS}[name], Layout(default_data_dir()))


def confine(system: System, layout: Layout) -> None:
    """Confine this single-threaded root process as far as possible, and warn of whatever is not."""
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
    for problem in profile.problems:
        _warn(problem)
    for capability, reason in profile.capabilities.items():
        _warn(f"{system.name} keeps {capability}: {reason}")
    if (abi := sandbox.landlock_abi()) < sandbox.LANDLOCK_SCOPES_ABI:
        tracing = ", and trace those without capabilities" if abi < 2 else ""
        _warn(f"{system.name} can signal root's processes{tracing}: this kernel lacks the Landlock of Linux 6.12")


def _use_scratch(scratch: Path) -> None:
    """Remove the last run's temporary files; only once confined, since that run may have left links there."""
    (temporary := scratch / "tmp").mkdir(exist_ok=True)
    for entry in temporary.iterdir():
        shutil.rmtree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()
    # A cache of its own: the node runs the compiled WebAssembly that it finds in root's.
    os.environ.update(TMPDIR=str(temporary), XDG_CACHE_HOME=str(scratch / "cache"))
    tempfile.tempdir = None


def _warn(text: str) -> None:
    sys.stderr.write(f"warning: {text}\n")  # logging is configured later, by each system in its own way

"""The OCI runtime that buildah starts ``RUN`` with."""

import os
import shlex
import sys
from pathlib import Path

from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.buildah_network import no_isolation

_WRAPPER = """#!/bin/sh
for word; do
    case $word in
        create | delete) {hook} "$word" "$@" || exit; break ;;
    esac
done
exec {runtime} "$@"
"""


def runtime_options(work: Path, caches: Path | None, network: Path | None = None) -> list[str]:
    """Return the option that names a wrapper of the runtime, which runs ``step_hook`` before and after each step.

    The runtime is ``$BUILDAH_RUNTIME``, or else runc: buildah would prefer crun, which fails if cgroups are in hybrid
    mode. With ``caches``, cache mounts keep their files there, apart from buildah's lock files. ``network`` has the
    settings of the steps' own network.

    Raises:
        BuildError: the steps need a network of their own, and the wrapper would not run.

    """
    if network and os.environ.get("BUILDAH_ISOLATION") == "chroot":
        raise no_isolation("BUILDAH_ISOLATION is chroot", "unset it")
    runtime = os.environ.get("BUILDAH_RUNTIME") or find_program("runc") or find_program("crun")
    if not runtime and network:
        raise no_isolation("runc is not installed", f"run '{install_hint('runc')}'")
    if not runtime:
        return []
    folder = work / "runtime"
    folder.mkdir()
    hook = [sys.executable, "-I", "-S", str(Path(__file__).with_name("step_hook.py"))]
    hook += [str(folder / "mount-points"), str(caches or ""), str(network or "")]
    wrapper = folder / Path(runtime).name  # buildah tells runtimes apart by their names
    wrapper.write_text(_WRAPPER.format(hook=shlex.join(hook), runtime=shlex.quote(runtime)), errors="surrogateescape")
    wrapper.chmod(0o700)
    may_execute = os.access(wrapper, os.X_OK)
    if network and not may_execute:
        raise no_isolation("the data directory is on a noexec mount", "move it")
    return [f"--runtime={wrapper if may_execute else runtime}"]

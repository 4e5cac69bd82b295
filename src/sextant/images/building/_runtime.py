"""The OCI runtime that buildah starts ``RUN`` with."""

import os

from sextant.foundation.programs import find_program


def runtime_options() -> list[str]:
    """Return the option that names runc, the node's default runtime, unless ``$BUILDAH_RUNTIME`` names one.

    On its own, buildah prefers crun, which fails if cgroups are in hybrid mode. Without runc, buildah chooses.
    """
    runtime = os.environ.get("BUILDAH_RUNTIME") or find_program("runc")
    return [f"--runtime={runtime}"] if runtime else []

"""The check that names the builder of Dockerfiles."""

import asyncio

from sextant._cluster.doctor.findings import Finding
from sextant._cluster.layout import Layout
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.docker.access import EngineError, find_builder

_REMEDY = "put buildkitd and buildctl on the cluster's PATH, or install buildah and slirp4netns"


def check_builder(layout: Layout) -> list[Finding]:
    """Ask a running cluster's engine, whose PATH and images decide. Nothing is started or pulled."""
    if not layout.docker_socket.exists():
        return []
    try:
        builder = asyncio.run(find_builder(layout.docker_socket, is_probe=True))
    except EngineError as error:
        return [Finding("builder", False, str(error), "see 'sextant status'", is_optional=True, failure="unknown")]
    if builder.is_buildkit:
        return [Finding("builder", True, f"BuildKit {builder.version}")]
    has_buildah = bool(find_program("buildah"))
    value = f"{'buildah' if has_buildah else 'none yet'}: {builder.reason}"
    can_build = has_buildah and bool(find_program("slirp4netns"))
    return [
        Finding("builder", can_build, value, f"{_REMEDY}: {install_hint('buildah', 'slirp4netns')}", is_optional=True)
    ]

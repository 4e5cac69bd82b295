"""The check that names the builder of Dockerfiles."""

import asyncio

from sextant._docker.access import EngineError, find_builder
from sextant.cluster._doctor.findings import Finding
from sextant.cluster.layout import Layout
from sextant.foundation._platform.packages import install_hint
from sextant.foundation.programs import find_program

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

"""Names the containers of Docker's engine that wait for the machine: for a start that works, or for an address.

The engine itself is asked. What it writes on the containers' pods is out of date while the disk is full.
"""

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.running_code import runs_other_code
from sextant._shared.kube.kinds.containers import ContainerState
from sextant._systems.containers.docker.access import call_engine


async def hindered_containers(layout: Layout) -> list[str]:
    """Return a sentence on each hindrance.

    Raises:
        SextantError: the engine has containers, and does not answer.

    """
    has_containers = any((layout.runtime / "docker/containers").glob("*"))  # asking would load an unused engine
    if not has_containers or runs_other_code(layout):
        return []
    lines = []
    states = await call_engine(layout.docker_socket, "GET", "/sextant/hindered")
    for state in msgspec.convert(states, list[ContainerState]):
        if state.status == "restarting":
            lines.append(f"the container {state.name} cannot start, and keeps trying: {state.error}")
        if addresses := ", ".join(state.awaited_addresses):
            lines.append(f"the container {state.name} is not published at {addresses}: the machine lacks that address")
    return lines

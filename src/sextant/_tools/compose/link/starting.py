"""Makes sure that the local cluster's Docker engine answers."""

import asyncio
import contextlib

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._systems.containers.docker.access import NoEngineError, call_engine, wait_for_engine
from sextant._tools.compose.errors import RefusalError

_SOCKET_PATH_BYTES = 107


def start_engine(layout: Layout, *, may_install: bool, yes: bool = False) -> None:
    """Start the cluster unless its engine answers, and raise if it has none."""
    socket = layout.docker_socket
    if (excess := len(bytes(socket)) - _SOCKET_PATH_BYTES) > 0:
        raise RefusalError(f"{socket} is {excess} bytes too long for Docker's clients: use a shorter data directory")
    with contextlib.suppress(NoEngineError):
        asyncio.run(call_engine(socket, "GET", "/version"))
        return
    if (settings := load_settings(layout)) and not settings.has_docker_engine:
        raise RefusalError(
            "this machine has joined a cluster, and has no Docker engine: "
            "use the cluster's first machine, or 'sextant test --docker -- COMMAND'"
        )
    from sextant._tools.project.deploying.target import install_node_programs, start_cluster

    if may_install:
        install_node_programs(layout, yes=yes)
    start_cluster(layout)
    try:
        asyncio.run(wait_for_engine(socket))
    except NoEngineError as error:
        raise RefusalError(
            f"the cluster runs, but no Docker engine answers at {socket}\n"
            "  A node on an external container runtime has none: use 'sextant test --docker -- COMMAND'.\n"
            f"  Otherwise '{to_type('status', layout=layout)}' says what is wrong with the node."
        ) from error

"""The client of a test cluster's control endpoint. It imports little, since a suite may run it for every step."""

import http.client
import json
import os
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.children.reaper import parents
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.records import from_record
from sextant._tools.testkit.environment import CONTROL_VARIABLE

REAL_CLUSTER_MARK = "containers"
"""The file that a cluster of real containers leaves in place of an endpoint."""


class ControlError(SextantError):
    """No test cluster was found, or it refused a request."""


class Endpoint(NamedTuple):
    """A control endpoint, with its API server's URL, its process, and the process that started that one."""

    port: int
    token: str
    server: str
    pid: int
    parent: int


def send(verb: str, argument: str | float, server: str = "") -> None:
    """Have the enclosing session's cluster carry out ``verb``, and wait until it has."""
    if not (directory := os.environ.get(CONTROL_VARIABLE)):
        raise ControlError(f"'sextant test {verb}' works only inside the command of 'sextant test -- COMMAND'")
    if Path(directory, REAL_CLUSTER_MARK).exists():
        raise ControlError(f"'sextant test {verb}' needs a simulated cluster, so it does not work with --containers")
    endpoint = find_endpoint(Path(directory), server)
    try:
        with closing(http.client.HTTPConnection("127.0.0.1", endpoint.port)) as connection:
            connection.request("POST", f"/{verb}", json.dumps(argument), {"Authorization": f"Bearer {endpoint.token}"})
            response = connection.getresponse()
            message = response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise ControlError(f"the test cluster at {endpoint.server} has stopped: {error}") from error
    if response.status != 200:
        raise ControlError(message)


def find_endpoint(directory: Path, server: str = "") -> Endpoint:
    """Return the endpoint of ``server``, else the only one, else the one that our nearest ancestor started.

    There are several under ``--envtest``, since ``go test`` runs packages in parallel.
    """
    found = []
    for file in sorted(directory.glob("*.json")):
        with suppress(FileNotFoundError):  # it has just stopped
            found.append(from_record(Endpoint, json.loads(file.read_bytes())))
    if server:
        found = [endpoint for endpoint in found if endpoint.server == server.rstrip("/")]
    if len(found) > 1:
        found = _nearest(found)
    if not found:
        raise ControlError(f"no test cluster is running{f' at {server}' if server else ''}")
    if len(found) > 1:
        servers = ", ".join(endpoint.server for endpoint in found)
        raise ControlError(f"several test clusters are running; choose one with --server: {servers}")
    return found[0]


def _nearest(endpoints: list[Endpoint]) -> list[Endpoint]:
    parent_of, ancestor = parents(), os.getpid()
    live = [endpoint for endpoint in endpoints if endpoint.pid in parent_of]
    while ancestor := parent_of.pop(ancestor, 0):
        if own := [endpoint for endpoint in live if endpoint.parent == ancestor]:
            return own
    return live

"""Deals with what an earlier release would misunderstand of Docker's engine, before the cluster goes back to it.

0.3.0 has no engine. It would leave the containers running unseen, delete their changed files, and start a second copy
of each Compose service on the same data.
"""

import asyncio
import re
import shlex

import msgspec

from sextant._docker.access import call_engine
from sextant._docker.container import Container
from sextant.cluster.layout import Layout
from sextant.cluster.supervision._upgrade_journal import Build
from sextant.foundation._reporting import report_progress
from sextant.foundation.errors import SextantError, one_sentence

_FIRST_RELEASE_WITH_ENGINE = (0, 4)
_ANSWER_SECONDS = 10.0
_STOP_SECONDS = 120.0


def has_engine(build: Build | None) -> bool:
    """Whether a build is known to have Docker's engine."""
    version = re.match(r"(\d+)\.(\d+)", build.release) if build else None
    return version is not None and (int(version[1]), int(version[2])) >= _FIRST_RELEASE_WITH_ENGINE


def require_no_containers(layout: Layout) -> None:
    """Raise ``SextantError`` if the engine has containers. The message says how to remove each."""
    if remedies := sorted({_remedy(container) for container in _recorded_containers(layout)}):
        problem = "0.3.0 and earlier would delete the files of containers, and run a Compose service a second time"
        raise SextantError("\n  - ".join((f"{problem}. These commands keep the named volumes:", *remedies)))


def _remedy(container: Container) -> str:
    project = container.labels.get("com.docker.compose.project")
    if project and "com.docker.compose.oneoff" in container.labels:
        return f"sextant compose -p {shlex.quote(project)} down --remove-orphans"
    return f"docker rm -f {container.name}"


def _recorded_containers(layout: Layout) -> list[Container]:
    """Read the engine's copies of its records, which are there also if the cluster is stopped or broken."""
    containers = []
    for file in (layout.runtime / "docker/containers").glob("*/record.v1.json"):
        try:
            containers.append(msgspec.json.decode(file.read_bytes(), type=Container))
        except (OSError, msgspec.DecodeError) as error:
            raise SextantError(f"the container in {file.parent} cannot be checked: {error}") from error
    return containers


def stop_containers(layout: Layout) -> None:
    """Stop the containers that run, or raise ``SextantError``."""

    async def stop(container: Container) -> None:
        report_progress(f"stopping the container {container.name}")
        await call_engine(layout.docker_socket, "POST", f"/containers/{container.id}/stop")

    async def stop_all(containers: list[Container]) -> None:
        async with asyncio.timeout(_STOP_SECONDS):
            outcomes = await asyncio.gather(*map(stop, containers), return_exceptions=True)
        for error in filter(None, outcomes):  # only now, since leaving early would cancel the other stops
            raise error

    try:
        asyncio.run(stop_all([one for one in _recorded_containers(layout) if one.state.is_running]))
    except (SextantError, TimeoutError) as error:
        raise SextantError(f"containers may still run, so start no Compose project: {one_sentence(error)}") from error

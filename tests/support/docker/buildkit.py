"""Engines that have BuildKit, and Docker's current client with buildx and Compose."""

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import Result
from tests.support.docker.engines import Engine, running, sextant_on
from tests.support.peers import PEERS

PROGRAMS = PEERS / "buildkit"
CLIENT = PEERS / "docker-cli/bin/docker"
PLUGINS = (PEERS / "buildx/usr/libexec/docker/cli-plugins/docker-buildx", PEERS / "bin/docker-compose")


def require_peers() -> None:
    for program in (PROGRAMS / "buildkitd", CLIENT, *PLUGINS):
        if not program.exists():
            pytest.skip(f"{program.name} is not installed")


def docker(engine: Engine, line: str, folder: Path | None = None, **variables: str) -> Result:
    """Run Docker's current client in ``folder``, with no setting but the engine's address."""
    plugins = Path(engine.variables["DOCKER_CONFIG"], "cli-plugins")
    if not plugins.exists():
        engine.cluster.run(["mkdir", "-p", str(plugins)])
        for plugin in PLUGINS:
            (plugins / plugin.name).symlink_to(plugin)
    command = ["env", f"--chdir={folder or engine.cluster.root}", str(CLIENT), *shlex.split(line)]
    return engine.cluster.run(command, env=engine.variables | variables, timeout=300)


def with_programs_on_path(engine: Engine) -> contextlib.AbstractContextManager[None]:
    return sextant_on(engine, more_programs=PROGRAMS)


@contextlib.contextmanager
def buildkit_engine(*, is_rootless: bool = False) -> Iterator[Engine]:
    require_peers()
    with running(with_programs_on_path, is_rootless=is_rootless) as engine:
        yield engine

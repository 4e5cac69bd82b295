"""Engines that have BuildKit, and Docker's current client with buildx and Compose."""

import contextlib
import secrets
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import Result
from tests.support.docker.engines import Engine, running, serving, sextant_on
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


def project(engine: Engine, dockerfile: str, **files: str) -> Path:
    """Return a new folder with a Dockerfile and ``files``, which the engine's user owns."""
    folder = engine.cluster.root / f"project-{secrets.token_hex(4)}"
    folder.mkdir()
    for name, text in {"Dockerfile": dockerfile, **files}.items():
        (folder / name).write_text(text)
    shutil.chown(folder, engine.cluster.root.owner())
    return folder


def succeeds(engine: Engine, line: str, folder: Path | None = None, **variables: str) -> Result:
    result = docker(engine, line, folder, **variables)
    assert result.code == 0, f"{result.out}{result.err}\n{engine.cluster.logs()}"
    return result


def processes_with(word: str) -> list[int]:
    """Return the processes that have an argument which contains ``word``."""
    found = []
    for entry in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if word.encode() in entry.read_bytes():
                found.append(int(entry.parent.name))
    return found


def buildkit_processes(engine: Engine) -> list[int]:
    return processes_with(f"{engine.cluster.data_dir}/runtime/docker/buildkit-v1/run/buildkitd.toml")


@contextlib.contextmanager
def gate(engine: Engine) -> Iterator[Path]:
    """Run ``registry_gate`` on the engine's host, and yield its log."""
    log = engine.cluster.root / "gate.log"
    with serving([*engine.cluster.prefix, sys.executable, "-m", "tests.support.docker.registry_gate"], log, "ready"):
        yield log

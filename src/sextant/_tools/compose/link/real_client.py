"""Hands a command that the link lacks to Docker's own client, set up for the local cluster's engine."""

import asyncio
import hashlib
import os
from collections.abc import Sequence
from typing import NoReturn

from sextant._cluster.layout import Layout
from sextant._shared.foundation.consent import UnansweredError
from sextant._shared.foundation.platform.processes import replace_process
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.docker.access import client_environment, find_builder
from sextant._tools.compose.docker_host import require_this_machine
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.link.starting import start_engine

_HANDED_OVER = "_SEXTANT_DOCKER_COMMAND"
"""A digest of the arguments. If the same ones come back, the "client" is a script that calls the link."""
_INSTALL = (
    "install the package docker-cli (Debian 13, Fedora, conda-forge) or docker-ce-cli (Docker's repository), "
    "and keep this link before it on the PATH"
)
_ENGINE_VERBS = (
    "attach", "bake", "build", "builder", "buildx", "commit", "container", "cp", "create", "diff", "events", "exec",
    "export", "history", "image", "images", "import", "info", "inspect", "kill", "load", "logs", "network", "pause",
    "port", "ps", "pull", "push", "rename", "restart", "rm", "rmi", "run", "save", "start", "stats", "stop", "system",
    "tag", "top", "unpause", "update", "version", "volume", "wait",
)  # fmt: skip
"""Others, such as ``login`` or a mistyped one, start no cluster."""


def find_client(arguments: Sequence[str], reason: str) -> str:
    """Return the client's path. ``reason`` says why the link needs it."""
    require_this_machine()
    program = find_program("docker")
    if not program:
        raise RefusalError(f"{reason}\nthe link hands such commands to Docker's client: {_INSTALL}")
    if os.environ.get(_HANDED_OVER) == _digest(arguments):
        raise RefusalError(f"{reason}\n{program} is not Docker's client, but leads back to Sextant: make it a symlink")
    return program


def run_client(program: str, arguments: Sequence[str], layout: Layout) -> NoReturn:
    """Replace this process with the client."""
    is_classic = False
    if arguments[0] in _ENGINE_VERBS and "--help" not in arguments[:2]:
        try:
            start_engine(layout, may_install=True)
        except UnansweredError as error:  # Docker's commands have no such flag
            raise RefusalError(error.refusal("run 'sextant docker-host --yes' first")) from error
        is_classic = _needs_classic_builder(arguments, layout)
    environment = client_environment(layout.docker_socket, os.environ, is_classic=is_classic)
    replace_process([program, *arguments], environment | {_HANDED_OVER: _digest(arguments)})


def _needs_classic_builder(arguments: Sequence[str], layout: Layout) -> bool:
    """Whether the command uses a builder, and the engine cannot have BuildKit. Only a build makes it pull BuildKit."""
    is_build = arguments[0] == "build" or tuple(arguments[:2]) in (("image", "build"), ("builder", "build"))
    if not (is_build or arguments[0] == "builder") or os.environ.get("DOCKER_BUILDKIT") == "0":
        return False
    return not asyncio.run(find_builder(layout.docker_socket, is_probe=not is_build)).is_buildkit


def _digest(arguments: Sequence[str]) -> str:
    return hashlib.sha256(os.fsencode("\0".join(arguments))).hexdigest()

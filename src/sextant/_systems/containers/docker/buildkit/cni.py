"""The engine's side of the CNI plug-in, through which BuildKit puts each step on Docker's default network."""

import os
import shlex
import sys
from functools import partial
from pathlib import Path

import orjson

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.containers.docker.buildkit.network_options import read_ticket
from sextant._systems.containers.docker.buildkit.settings import Paths
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.networks.build_steps import StepNetworks

_RESULT = {"cniVersion": "1.0.0"}
_MAX_REQUEST_BYTES = 1 << 16
_PLUGIN_ERROR = 100
"""The first code that the CNI specification leaves to plug-ins."""


def install(paths: Paths) -> None:
    """Write the network's configuration and plug-ins. BuildKit always calls ``loopback``, which has nothing to do."""
    command = [sys.executable, "-I", "-S", str(Path(__file__).with_name("cni_plugin.py")), str(paths.relay_socket)]
    scripts = {"sextant": f"exec {shlex.join(command)}", "loopback": f"echo '{orjson.dumps(_RESULT).decode()}'"}
    paths.plugins.mkdir()
    for name, script in scripts.items():
        (paths.plugins / name).write_text(f"#!/bin/sh\n{script}\n")
        (paths.plugins / name).chmod(0o755)
    paths.network.write_bytes(orjson.dumps({**_RESULT, "name": "bridge", "type": "sextant"}))


async def answer(daemon: Daemon, network: StepNetworks, request: Request) -> Reply:
    """Carry out a command that ``cni_plugin`` has passed on."""
    lines = os.fsdecode(await request.body(_MAX_REQUEST_BYTES)).split("\n", 2)
    try:
        match request.path, lines:
            case "/cni", ["ADD", key, netns]:
                await network.attach(key, Path(netns), partial(read_ticket, daemon, Path(netns)))
            case "/cni", ["DEL", key, _]:
                await network.detach(key)
            case _:
                return _failure(400, "this socket serves BuildKit's gRPC API, and the CNI commands ADD and DEL")
    except (SextantError, OSError) as error:
        return _failure(500, one_sentence(error))
    return Response(200, [], orjson.dumps(_RESULT))


def _failure(status: int, message: str) -> Reply:
    return Response(status, [], orjson.dumps({**_RESULT, "code": _PLUGIN_ERROR, "msg": message}))

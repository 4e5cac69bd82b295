"""Finds the runtime handler for a container's runtime name and options."""

from pathlib import Path

from sextant import __version__
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.specs import pack_spec
from sextant._systems.containers.runtime.containerd.protocol import STEP_RUNTIME, pack, unpack
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnimplementedError
from sextant._systems.containers.runtime.tasks.runc import Runc

RUNC = "io.containerd.runc.v2"


def runc_options(packed: JSONMapping | None) -> JSONObject:
    """Return those of the runc options in an ``Any`` that are set."""
    options = unpack(packed, "containerd.runc.v1.Options") if packed and packed["value"] else {}
    for name in ("criuImagePath", "systemdCgroup", "taskApiAddress"):
        if options.get(name):
            raise UnimplementedError(f"the runc option {name}")
    return {name: value for name, value in options.items() if value}


def find_handler(daemon: Daemon, runtime: str, options: JSONMapping, namespace: str, bundle: Path) -> Runc:
    """Return the ``runtime`` plug-in of that name, which keeps its state in ``bundle`` unless the options say where."""
    handlers = {name: one for name, one in daemon.plugins("runtime").items() if one.is_native}
    handler: Runc | None = handlers.get("runc" if runtime in (RUNC, STEP_RUNTIME) else runtime)
    if handler is None:
        raise UnimplementedError(f"runtime {quote(runtime)} (valid values: {', '.join([RUNC, *handlers])})")
    wanted = options.get("binaryName", handler.binary)
    if not (binary := find_program(wanted)):
        raise InvalidArgumentError(f"exec: {quote(wanted)}: executable file not found in $PATH")
    return handler.relocated(binary, Path(options["root"], namespace) if "root" in options else bundle / "runc")


async def runtime_info(daemon: Daemon, packed: JSONObject) -> JSONObject:
    """Answer a ``RuntimeRequest`` with a ``RuntimeInfo``."""
    request = unpack(packed, "containerd.types.RuntimeRequest")
    options = runc_options(request.get("options"))
    handler = find_handler(daemon, request["runtimePath"], options, "", daemon.context.config.root)
    info = {
        "name": request["runtimePath"],
        "version": {"version": __version__},
        "options": request.get("options"),
        "features": pack_spec("features/Features", await handler.command("features")),
    }
    return pack("containerd.types.RuntimeInfo", info)

"""Puts a test container through what a node needs of crun, before pods depend on it."""

import asyncio
import subprocess
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.programs import ProgramError, started_program
from sextant._systems.containers.runtime.crun.handler import Crun
from sextant._systems.containers.runtime.errors import CRIError, InternalError
from sextant._systems.containers.runtime.probe import remove_leftovers, smoke_bundle, smoke_spec
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits, oci_resources
from sextant._systems.containers.runtime.tasks.runc import runtime_error

_SIGNALS = ("/bin/sh", "-c", "/bin/sleep 9 & kill $! && kill -CONT 1")
"""Signals a child, and the container's first process."""
_MEMORY_BYTES = 96 << 20
_CREATE_SECONDS = 60


async def try_crun(binary: str, root: Path, cgroups: CgroupTree, clamps: HostLimits) -> str:
    """Create, start, enter, resize, pause and delete a container. Return why that failed twice, or "" if it worked.

    The container has ``noNewPrivileges``, under which AppArmor may refuse its signals with crun but not with runc.
    """
    crun = Crun(binary, root / "probe-crun", cgroups)
    problem = ""
    for _ in range(2):
        try:
            await remove_leftovers(crun, root, cgroups)
            with smoke_bundle(root) as bundle:
                await _try_container(crun, bundle, cgroups, clamps)
        except (CRIError, ProgramError, OSError) as error:
            problem = str(error) or "it timed out"
        else:
            return ""
    return f"a test container failed: {problem}"


async def _try_container(crun: Crun, bundle: Path, cgroups: CgroupTree, clamps: HostLimits) -> None:
    name = bundle.name
    spec = smoke_spec(bundle, clamps)
    spec["process"] |= {"args": ["/bin/sleep", "600"], "noNewPrivileges": True}
    (bundle / "config.json").write_bytes(orjson.dumps(spec))
    crun.prepare(bundle)
    try:
        await _create(crun, bundle)
        await crun.start(name, bundle)
        (bundle / "exec.json").write_bytes(orjson.dumps(spec["process"] | {"args": _SIGNALS}))
        await crun.command("exec", "--process", str(bundle / "exec.json"), name)
        await _try_cgroup(crun, name, spec["linux"], cgroups, clamps)
    finally:
        await crun.delete(name)


async def _create(crun: Crun, bundle: Path) -> None:
    """Create the container. It inherits crun's standard streams, so a pipe would stay open."""
    errors = bundle / "errors"
    with errors.open("wb") as stream:
        streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": stream, "stderr": stream}
        argv = crun.create_argv(bundle.name, bundle, None)
        async with asyncio.timeout(_CREATE_SECONDS), started_program(*argv, **streams) as process:
            code = await process.wait()
    if code:
        raise runtime_error("create", bundle / "runc.log", errors.read_bytes())


async def _try_cgroup(crun: Crun, name: str, linux: JSONObject, cgroups: CgroupTree, clamps: HostLimits) -> None:
    """Change the container's memory limit and pause it, as far as the machine's cgroups allow."""
    if not clamps.cgroup_version:
        return
    group = linux["cgroupsPath"]
    if "memory" in cgroups.controllers:
        await crun.update(name, oci_resources({"memoryLimitInBytes": _MEMORY_BYTES}, clamps))
        if cgroups.usage(group).memory_limit_bytes != _MEMORY_BYTES:
            raise InternalError("an update has not changed its memory limit")
    if cgroups.can_freeze(group):
        await crun.command("pause", name)
        await crun.command("resume", name)

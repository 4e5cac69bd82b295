"""Runs a program where it sees only itself, its shared libraries and its work folder, and has no network.

A policy can name any file, URL or Unix socket, and may come from a commit. The sandbox is the one that confines builds.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sextant._shared.foundation.linux.elf import loader_of, parse_ldd
from sextant._shared.foundation.platform.processes import which
from sextant._shared.foundation.programs import Outcome
from sextant._tools.plan.tools import Tools, UnavailableError, resource_limits

if sys.platform == "linux":
    from sextant._cluster.confinement.launcher import SANDBOX_FAILED, launch_command
    from sextant._cluster.confinement.sandbox import Grant

_SYSTEM_FILES = ("/dev/null", "/dev/urandom", "/etc/ld.so.cache")


async def run_sandboxed(tools: Tools, program: Path, arguments: Sequence[str]) -> Outcome:
    """Run a program in ``tools.home``. Raises UnavailableError if there can be no sandbox, or past a limit."""
    if sys.platform == "linux":
        executable = await asyncio.to_thread(program.resolve)
        grants = [Grant(path) for path in await _needed_to_start(tools, executable)]
        grants.append(Grant(tools.home, is_writable=True))
        env = dict.fromkeys(("HOME", "TMPDIR"), str(tools.home))
        python, *launch = launch_command(
            [str(executable), *arguments], grants, env, tools.work, passes_variables=False, limits=resource_limits()
        )
        try:
            outcome = await tools.run(python, launch)
        except UnavailableError as error:
            message = str(error).replace(python, program.name).replace(Path(python).name, program.name)
            raise UnavailableError(message) from error
        if outcome.code == SANDBOX_FAILED:
            cause = outcome.err.decode(errors="replace").strip()
            needs = "Linux 5.12, the right to make namespaces, and the program itself rather than a script"
            remedy = "'sextant doctor --fix' grants that right, as does 'containers: true' in the action"
            raise UnavailableError(f"{program.name} only runs in a sandbox, which needs {needs} ({cause}); {remedy}")
        return outcome
    raise UnavailableError(f"{program.name} only runs in a sandbox, which needs Linux")


async def _needed_to_start(tools: Tools, executable: Path) -> set[Path]:
    """Return the files without which a program does not start. The engines' own releases need no library."""
    names = [str(executable), *_SYSTEM_FILES]
    with suppress(OSError):  # if it cannot start either, the sandbox reports that
        if loader := await asyncio.to_thread(loader_of, executable):  # ldd omits it for Go's PIE builds
            names.append(loader)
    if which("ldd"):
        listing = await tools.run("ldd", [str(executable)])  # it fails for a static program, and lists nothing
        names += [path for _, path in parse_ldd(os.fsdecode(listing.out))]
    return {Path(os.path.normpath(name)) for name in names}  # noqa: ASYNC240 - it reads no file

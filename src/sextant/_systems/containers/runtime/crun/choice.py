"""Chooses the OCI runtime of the pods that name no RuntimeClass: crun where it works, and otherwise runc."""

import logging
import os
import re
from typing import Final

from sextant._shared.foundation import syscalls
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.programs import ProgramError, find_program, run_program
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.crun.trial import try_crun
from sextant._systems.containers.runtime.probe import HostFeatures

OLDEST_CRUN: Final = (1, 8)
"""The first release that was compared with runc. Much older ones ignore mount options such as ``rro``."""
_PLUGIN: Final = "io.containerd.runtime.v1.crun"

logger = logging.getLogger("sextant.runtime.probe")


async def choose_default_handler(config: RuntimeConfig, findings: HostFeatures, cgroups: CgroupTree) -> str:
    """Return the name of the default handler, and note in ``findings`` what was found out about crun."""
    fallback = config.default_handler
    if findings.problem or not (binary := find_program("crun")):
        return fallback
    findings.crun_problem = await try_crun(binary, config.root, cgroups, findings.clamps)
    version = await crun_version(binary)
    reason = objection(config, version, is_rootless=findings.clamps.is_rootless) or findings.crun_problem
    if reason and fallback != "crun":
        logger.info("crun is not the default OCI runtime: %s", reason)
        return fallback
    findings.oci_runtime, findings.oci_runtime_version = "crun", version
    return "crun"


def objection(config: RuntimeConfig, version: str, *, is_rootless: bool) -> str:
    """Return why a crun of this ``version`` is not chosen even if it can run containers, or ""."""
    if not config.prefers_crun or config.default_handler != "runc":
        return f"the configuration chooses {config.default_handler}"
    if config.runc != "runc" or config.handlers.keys() & {"runc", "crun"}:
        return "the configuration names the OCI runtime's binary"
    if _PLUGIN in config.disabled_plugins:
        return f"{_PLUGIN} is listed in disabled_plugins"
    if is_rootless:
        return "a rootless node uses runc"
    if os.uname().machine not in syscalls.BPF_CALLS:
        return f"its containers' devices cannot be restricted on {os.uname().machine}"
    if tuple(map(int, re.findall(r"\d+", version)[:2])) < OLDEST_CRUN:
        return f"its version is {version}, and {OLDEST_CRUN[0]}.{OLDEST_CRUN[1]} or later is needed"
    return ""


async def crun_version(binary: str) -> str:
    try:
        outcome = await run_program(binary, "--version")
    except ProgramError, OSError:  # the test container has failed too, and says why
        return "unknown"
    found = re.match(rb"crun version (\S+)", outcome.out)
    return found[1].decode(errors="replace") if found else "unknown"

"""Loading the kernel modules that a node needs, and telling whether they can be loaded.

Upstream counterpart: k3s' ``syssetup.Configure``. The kernel loads most modules at first use, but never
``br_netfilter``.
"""

import enum
import logging
import os
from pathlib import Path

from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.programs import ProgramError, find_program, output_of

BRIDGE_NETFILTER = "br_netfilter"
NODE_MODULES = ("overlay", "nf_conntrack", BRIDGE_NETFILTER)
BRIDGE_SYSCTL = "net/bridge/bridge-nf-call-iptables"
_SYSCTLS = {BRIDGE_NETFILTER: BRIDGE_SYSCTL, "nf_conntrack": "net/netfilter/nf_conntrack_max"}

logger = logging.getLogger("sextant.kernel")


class ModuleState(enum.StrEnum):
    """Whether the running kernel has a module. One that is built in counts as loaded."""

    LOADED = "loaded"
    LOADABLE = "loadable"
    MISSING = "missing"


def is_loaded(name: str) -> bool:
    """Whether the module's feature is there. ``/sys/module`` alone omits built-in modules without parameters."""
    if name in _SYSCTLS:
        return (Path("/proc/sys") / _SYSCTLS[name]).exists()
    filesystems = Path("/proc/filesystems")
    return (filesystems.exists() and name in filesystems.read_text().split()) or Path("/sys/module", name).exists()


async def module_state(name: str) -> ModuleState:
    """Return the state of a module without loading it. This needs no privileges."""
    if is_loaded(name):
        return ModuleState.LOADED
    return ModuleState.MISSING if await _modprobe("--dry-run", name) else ModuleState.LOADABLE


async def load_modules(*names: str) -> None:
    """Load the modules that are not loaded, if this process may. A failure is logged."""
    if os.geteuid() != 0 or is_in_user_namespace():
        return
    for name in names:
        if is_loaded(name):
            continue
        if failure := await _modprobe(name):
            logger.warning("kernel module %s cannot be loaded: %s", name, failure)
        else:
            logger.info("kernel module %s was loaded", name)


async def _modprobe(*arguments: str) -> str:
    """Run modprobe, and return why it failed, or ""."""
    try:
        await output_of(find_program("modprobe") or "modprobe", *arguments)
    except ProgramError as error:
        return str(error)
    return ""

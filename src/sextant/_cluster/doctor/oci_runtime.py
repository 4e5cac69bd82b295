"""The check of which OCI runtime a node gives its pods."""

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path

from sextant._cluster.doctor.findings import Finding
from sextant._cluster.layout import Layout
from sextant._cluster.privileges import missing_privileges
from sextant._cluster.wiring.nodeconfig import runtime_config
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.platform.processes import is_root
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.crun.choice import crun_version, objection
from sextant._systems.containers.runtime.crun.trial import try_crun
from sextant._systems.containers.runtime.probe import static_features
from sextant._systems.containers.runtime.spec import apparmor

_NAME = "OCI runtime"


def check_oci_runtime(layout: Layout) -> list[Finding]:
    """Name the runtime that a node would choose now, and say why that is not crun. Without runc there is none."""
    if not Path("/proc/self").exists():  # the checks of containers report that
        return []
    config = runtime_config(layout)
    if not find_program(config.runc) or (is_root() and missing_privileges()):
        return []
    with tempfile.TemporaryDirectory(prefix="sextant-doctor-") as directory:
        return [Finding(_NAME, True, asyncio.run(_choice(config, Path(directory).resolve())))]


async def _choice(config: RuntimeConfig, scratch: Path) -> str:
    fallback = config.default_handler
    is_rootless = not is_root() or is_in_user_namespace()
    if not (binary := find_program("crun")):
        would_serve = config.prefers_crun and not is_rootless
        return f"runc; crun would start processes faster ({install_hint('crun')})" if would_serve else fallback
    version = await crun_version(binary)
    if fallback == "crun":
        return f"crun {version}, by the configuration"
    if reason := objection(config, version, is_rootless=is_rootless):
        return f"{fallback}; crun is not used: {reason}"
    # A node loads its AppArmor profile, which would outlast this check.
    needs_profile = config.with_apparmor and apparmor.is_enabled()
    has_profile = needs_profile and apparmor.is_loaded(apparmor.DEFAULT_NAME)
    cgroups = CgroupTree()
    clamps = replace(static_features(cgroups).clamps, has_apparmor=has_profile)
    if problem := await try_crun(binary, scratch, cgroups, clamps):
        return f"{fallback}; crun is not used: {problem}"
    return f"crun {version}, tried" + (" without AppArmor" if needs_profile and not has_profile else "")

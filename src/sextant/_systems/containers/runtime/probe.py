"""Host feature detection, by running a test container at start-up.

Promises: a missing feature is disabled and reported once, instead of failing pods later. A feature counts as
missing only if its test fails twice.
"""

import asyncio
import contextlib
import logging
import os
import re
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.linux.cgroups import V2_CONTROLLERS, CgroupTree
from sextant._shared.foundation.linux.privileges import current_capabilities, is_in_user_namespace
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import ProgramError, find_program, run_program
from sextant._systems.containers.runtime.spec import apparmor
from sextant._systems.containers.runtime.spec.capabilities import SYS_RESOURCE, from_mask
from sextant._systems.containers.runtime.spec.mounts import PodFiles
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits, SpecInput, build_spec
from sextant._systems.containers.runtime.spec.users import User
from sextant._systems.containers.runtime.system.mounts import mount_overlay, unmount
from sextant._systems.containers.runtime.tasks.runc import Runc
from sextant._systems.containers.runtime.unpack.inroot import has_openat2

logger = logging.getLogger("sextant.runtime.probe")
_NO_OVERLAY = "no overlayfs: images are copied for each container"
_HOST_DIRECTORIES = ("bin", "lib", "lib32", "lib64", "libx32", "usr")


@dataclass(slots=True)
class HostFeatures:
    """The detected host features.

    ``problem`` says why containers cannot run, if so; ``clamped`` lists disabled features.
    """

    tier: str = "T0"
    problem: str = ""
    oci_runtime: str = "runc"
    oci_runtime_version: str = ""
    cgroup_version: int = 0
    has_overlay: bool = False
    has_openat2: bool = False
    clamped: list[str] = field(default_factory=list)
    clamps: HostLimits = field(default_factory=lambda: HostLimits(frozenset()))
    has_recursive_read_only: bool = False
    has_user_namespaces: bool = False
    runc_version: str = ""
    """runc's version, also where ``oci_runtime``, the default for pods, is crun."""
    crun_problem: str = ""
    """Why an installed crun cannot run containers, if so."""

    def to_json(self) -> dict[str, Any]:
        names = (
            "tier",
            "problem",
            "oci_runtime",
            "oci_runtime_version",
            "cgroup_version",
            "has_overlay",
            "has_openat2",
            "crun_problem",
        )
        document = {name: getattr(self, name) for name in (*names, "clamped")}
        return {**document, "oomScoreAdjMinimum": self.clamps.oom_score_adj_minimum}


def own_oom_score_adj() -> int:
    return int(Path("/proc/self/oom_score_adj").read_text())


async def probe(binary: str, root: Path, cgroups: CgroupTree, *, with_apparmor: bool = True) -> HostFeatures:
    """Detect the host's features by running a test container with the OCI runtime ``binary``, below ``root``.

    This takes tens of milliseconds if all features are available.
    """
    findings = static_features(cgroups)
    path = find_program(binary)
    findings.problem = _missing(binary, path, cgroups)
    # Images can be unpacked and mounted even where no container can run.
    findings.has_overlay = any(_try_overlay(root) for _ in range(2))
    if not findings.has_overlay:
        findings.clamped.append(_NO_OVERLAY)
    if findings.problem:
        findings.tier = "none"
        if not findings.has_overlay:
            logger.warning(_NO_OVERLAY)
        return findings
    runc = Runc(path, root / "probe-runc")
    findings.oci_runtime_version = findings.runc_version = await runc.version()
    cgroups.vacate_root()
    await remove_leftovers(runc, root, cgroups)
    await _try_containers(runc, root, findings)
    if with_apparmor and findings.tier == "T0" and apparmor.is_enabled():
        await _try_apparmor(runc, root, findings)
    kernel = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    findings.has_recursive_read_only = kernel >= (5, 12) and not findings.oci_runtime_version.startswith(("0.", "1.0."))
    # overlayfs takes idmapped layers since 5.19
    findings.has_user_namespaces = kernel >= (5, 19) and not findings.clamps.is_rootless
    for clamp in findings.clamped:
        logger.warning("%s", clamp)
    return findings


def static_features(cgroups: CgroupTree) -> HostFeatures:
    """Return the features that can be told without a container."""
    findings = HostFeatures(cgroup_version=cgroups.version, has_openat2=has_openat2())
    mask = current_capabilities()
    minimum = -1000
    is_rootless = is_in_user_namespace()
    if is_rootless or not mask >> SYS_RESOURCE & 1:
        minimum = own_oom_score_adj()
        findings.clamped.append(f"no CAP_SYS_RESOURCE: oom_score_adj below {minimum} becomes {minimum}")
    if is_rootless:
        findings.tier = "rootless"
    if not cgroups.version:
        findings.clamped.append("no control groups: limits of CPU and memory are not enforced")
    has_swap_limit = cgroups.version == 2 or (cgroups.root / "memory/memory.memsw.limit_in_bytes").exists()
    is_delegated = is_rootless and cgroups.version == 2
    findings.clamps = HostLimits(
        from_mask(mask),
        minimum,
        cgroup_version=cgroups.version,
        has_swap_limit=has_swap_limit,
        is_rootless=is_rootless,
        withheld_controllers=frozenset(V2_CONTROLLERS).difference(cgroups.controllers) if is_delegated else frozenset(),
    )
    if "cpu" in findings.clamps.withheld_controllers:
        findings.clamped.append("the cgroup controller cpu is not delegated: limits of CPU are not enforced")
    return findings


async def remove_leftovers(runc: Runc, root: Path, cgroups: CgroupTree) -> None:
    """Clean up after a process that was killed during feature detection."""
    for name in await runc.list_ids():
        await runc.delete(name)
        cgroups.remove(f"/sextant-{name}")
    for merged in await asyncio.to_thread(lambda: list(root.glob("probe-*/merged"))):
        unmount(merged)


async def _try_apparmor(runc: Runc, root: Path, findings: HostFeatures) -> None:
    confined = replace(findings.clamps, has_apparmor=True)
    for _ in range(2):
        try:
            await apparmor.load_default()
            error = await _smoke(runc, root, confined)
        except ProgramError as problem:
            error = str(problem)
        if not error:
            findings.clamps = confined
            return
    findings.clamped.append(f"no AppArmor: {error}")


def _missing(binary: str, path: str, cgroups: CgroupTree) -> str:
    if os.geteuid() != 0:
        return "containers need root: this process runs as another user"
    if not path:
        return f"{binary} is not installed ({install_hint(binary)})"
    if not cgroups.version and not is_in_user_namespace():
        return f"no cgroup hierarchy that can be written to is mounted at {cgroups.root}"
    return ""


def _try_overlay(root: Path) -> bool:
    with work_directory(root, prefix="probe-") as name:
        directory = Path(name)
        for part in ("lower", "upper", "work", "merged"):
            (directory / part).mkdir()
        try:
            mount_overlay(directory, ["lower"], "upper", "work", directory / "merged")
        except OSError as problem:
            logger.info("overlayfs does not work in %s: %s", root, problem)
            return False
        unmount(directory / "merged")
    return True


async def _try_containers(runc: Runc, root: Path, findings: HostFeatures) -> None:
    """Run a /bin/true container with all features.

    Seccomp is disabled only if that fails both before and after a container without it has run, which no single
    spell of unrelated failures can cause.
    """
    if not await _smoke(runc, root, findings.clamps):
        return
    weaker = replace(findings.clamps, has_seccomp=False)
    runs_without = not await _smoke(runc, root, weaker)
    error = await _smoke(runc, root, findings.clamps)
    if not error:
        return
    if runs_without:
        findings.clamps = weaker
        findings.clamped.append(f"no seccomp: {error}")
        return
    findings.tier, findings.problem = "none", f"a test container did not run: {error}"


async def _smoke(runc: Runc, root: Path, clamps: HostLimits) -> str:
    """Run a test container with the host's programs; return the failure message, or "" on success."""
    with smoke_bundle(root) as bundle:
        (bundle / "config.json").write_bytes(orjson.dumps(smoke_spec(bundle, clamps)))
        outcome = await run_program(*runc.run_argv(bundle.name, bundle))
        return outcome.err.decode(errors="replace").strip() or "it failed" if outcome.code else ""


@contextlib.contextmanager
def smoke_bundle(root: Path) -> Iterator[Path]:
    """Yield a directory for a test container, whose name is also the container's."""
    bundle = Path(tempfile.mkdtemp(dir=root, prefix="probe-"))
    try:
        yield bundle
    finally:
        with contextlib.suppress(FileNotFoundError):
            remove_tree(bundle)


def smoke_spec(bundle: Path, clamps: HostLimits) -> dict[str, Any]:
    """Return the OCI spec of a test container that runs the host's ``/bin/true``, and make its root in ``bundle``."""
    spec = build_spec(_smoke_input(bundle, clamps))
    spec["process"]["oomScoreAdj"] = max(-998, clamps.oom_score_adj_minimum)
    return spec


def _smoke_input(bundle: Path, clamps: HostLimits) -> SpecInput:
    rootfs = bundle / "rootfs"
    rootfs.mkdir()
    mounts: list[dict[str, Any]] = []
    for name in _HOST_DIRECTORIES:
        host = Path("/", name)
        if host.is_symlink():
            (rootfs / name).symlink_to(host.readlink())
        elif host.is_dir():
            mounts.append({"hostPath": str(host), "containerPath": str(host), "readonly": True})
    profile = "RuntimeDefault" if clamps.has_seccomp else "Unconfined"
    context = {"namespaceOptions": {"pid": "CONTAINER"}, "seccomp": {"profileType": profile}}
    return SpecInput(
        config={"command": ["/bin/true"], "mounts": mounts, "linux": {"securityContext": context}},
        sandbox_config={},
        image_process={},
        user=User(0, 0),
        rootfs=rootfs,
        cgroups_path=f"/sextant-{bundle.name}",
        namespaces={},
        hostname="",
        files=PodFiles(),
        clamps=clamps,
    )

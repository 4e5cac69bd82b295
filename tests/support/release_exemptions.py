"""The steps of the release check that need not run: what CI has passed, and machines whose subject is unchanged."""

import os
from pathlib import Path

from tests.support.long_tests import PACKAGE, changed_since
from tests.support.releases import RELEASES

OF_CI = ("static", "quick", "ci", "sources")
_FIREWALL = (
    "_shared/foundation/linux/firewall_mark.py",
    "_systems/containers/runtime/net/",
    "_systems/kubernetes/node/net/",
)
_PROCESSOR = ("_systems/prometheus/tsdb/disk/portable_pco.py", "/hatch_build.py", "/requirements.lock")
SUBJECTS = {
    "windows": ("_shared/foundation/platform/", "/tests/support/portable.py"),
    "vm-firewalld": _FIREWALL,
    "vm-ufw": _FIREWALL,
    "vm-nehalem": _PROCESSOR,
    "vm-arm64": (*_PROCESSOR, "_shared/foundation/syscalls.py", "_systems/containers/runtime/spec/syscalls.py"),
    "vm-nfs": ("_systems/kubernetes/node/volumes/nfs.py",),
    "vm-docker": ("_cluster/rootless/", "_cluster/doctor/"),
    "vm-runtimes": (
        *(f"_systems/containers/runtime/{package}/" for package in ("crun", "monitor", "spec", "tasks")),
        "_shared/foundation/linux/cgroups.py",
        "_cluster/rootless/",
    ),
}
"""By step: the starts of the paths that it tests, below the package or, with a slash, below the checkout."""


def paths_of(step: str) -> tuple[str, ...]:
    return tuple(path[1:] if path.startswith("/") else PACKAGE + path for path in SUBJECTS[step])


def has_passed_ci(commit: str) -> bool:
    """Whether ``.ci/run`` has passed on this machine at a commit, whose name may be abbreviated."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return any((cache / "sextant/ci-passed").glob(f"{commit}*"))


def exemption(step: str, commit: str) -> str:
    """Return why a step need not run at ``commit``, or "" if it must."""
    if step in OF_CI and has_passed_ci(commit):
        return "CI has passed it"
    if step in SUBJECTS and not any(path.startswith(paths_of(step)) for path in changed_since(RELEASES["last"])):
        return "its subject is as in the last release"
    return ""

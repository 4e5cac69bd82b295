"""The machines that Sextant is tested on, and how it is installed there."""

import functools
import os
import shutil
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.support.wheels import ROOT, build_inputs, built_wheel
from tests.vm.layers import BINFMT, HOST_ARCHITECTURE, Root, python_installation

SETUP = Path(__file__).with_name("setup")
QEMU = {"amd64": "qemu-system-x86_64", "arm64": "qemu-system-aarch64"}
RUNTIME_SUITES = (
    *(
        f"tests/integration/test_runtime_{name}.py"
        for name in ("containers", "crun", "restart", "seccomp", "streaming")
    ),
    "tests/integration/test_containerd_tasks.py",
)
"""The integration tests that depend on the OCI runtime."""
_RUNTIME_TESTS = (
    "pyproject.toml",
    "tests/conftest.py",
    "tests/support/**/*.py",
    "tests/integration/conftest.py",
    *RUNTIME_SUITES,
)


@dataclass(frozen=True)
class Profile:
    """A machine.

    ``setups`` names the scripts in ``setup/`` that make it out of a stock Debian, and ``data`` those that run once
    Sextant is installed. With ``has_tests``, the runtime's integration tests are in ``/srv/checkout``.
    """

    name: str
    suite: str
    setups: tuple[str, ...] = ()
    data: tuple[str, ...] = ()
    has_tests: bool = False
    architecture: str = "amd64"
    cpu: str = "Haswell-noTSX,erms=off,check=off"  # with ERMS, memory is copied a byte at a time

    @property
    def is_compiled(self) -> bool:
        """Whether the wheel is compiled, which the host does only for its own architecture."""
        return self.architecture == HOST_ARCHITECTURE and os.environ.get("SEXTANT_NATIVE") != "0"

    def why_not(self) -> str:
        """Return why this host cannot run the profile; "" if it can."""
        if sys.platform != "linux" or os.geteuid() != 0 or HOST_ARCHITECTURE != "amd64":
            return "virtual machines are built as root on x86-64 Linux"
        programs = ("debootstrap", "micromamba", "mke2fs", "setpriv", "unshare", QEMU[self.architecture])
        missing = [name for name in programs if shutil.which(name) is None]
        missing += ["qemu-user-static"] if self.architecture == "arm64" and not BINFMT.exists() else []
        return f"not installed: {', '.join(missing)}" if missing else ""

    def build(self) -> Root:
        """Return the machine's root file system, with the checkout's Sextant installed."""
        stock = _with_setup(Root.bootstrap(self.suite, self.architecture), "stock")
        with_python = stock.extended_by_host("python", python_installation("layer", self.architecture))
        wheel = self._wheel(with_python)
        files = {wheel.name: wheel.read_bytes(), **_read(ROOT.glob("examples/01-hello/**/*"))}
        installed = _with_setup(_with_setup(with_python, "dependencies", _requirements()), "install", files)
        installed = functools.reduce(_with_setup, self.data, installed)
        if self.has_tests:
            tests = _read(path for pattern in _RUNTIME_TESTS for path in ROOT.glob(pattern))
            installed = _with_setup(installed, "checkout", tests)
        return functools.reduce(_with_setup, self.setups, stock).merged(installed)

    def _wheel(self, with_python: Root) -> Path:
        """Return the wheel that ``pip install .`` builds: on the host, or in this root, which has no compiler."""
        if given := os.environ.get("SEXTANT_VM_WHEEL"):
            return Path(given)
        if self.is_compiled:
            return built_wheel()
        (wheel,) = _with_setup(with_python, "wheel", _read(build_inputs())).layers[-1].glob("wheels/*.whl")
        return wheel


DEBIAN_13 = Profile("debian13", "trixie", data=("kubectl",))
FIREWALLD = Profile("firewalld", "bookworm", ("workstation", "firewalld", "crun"))
UFW = Profile("ufw", "bookworm", ("workstation", "ufw"))
WITHOUT_AVX2 = Profile("nehalem", "trixie", data=("metrics", "builder", "crun"), cpu="Nehalem")
ARM64 = Profile("arm64", "trixie", architecture="arm64", cpu="cortex-a72")
PROFILES = (DEBIAN_13, FIREWALLD, WITHOUT_AVX2, UFW, ARM64)
NFS_SERVER = Profile("nfs", "bookworm", ("nfs",))
DOCKER = Profile("docker", "trixie", ("docker", "tools"))
RUNTIMES = Profile("runtimes", "trixie", data=("kubectl", "crun", "user-bus", "pytest"), has_tests=True)
"""These three run only their own tests."""
ALL_PROFILES = (*PROFILES, NFS_SERVER, DOCKER, RUNTIMES)


def _script(name: str) -> str:
    return (SETUP / "functions.sh").read_text() + (SETUP / f"{name}.sh").read_text()


def _with_setup(root: Root, name: str, files: dict[str, bytes] | None = None) -> Root:
    return root.extended(name, _script(name), files)


def _requirements() -> dict[str, bytes]:
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    return {"requirements.txt": "\n".join(dependencies).encode()}


def _read(paths: Iterable[Path]) -> dict[str, bytes]:
    """Return the contents of the files among these paths of the checkout, by their relative names."""
    files = (ROOT / path for path in paths)
    return {str(file.relative_to(ROOT)): file.read_bytes() for file in files if file.is_file()}

"""The package as users install it, outside of the checkout, with its newest and its lowest dependencies.

A new release of a dependency that breaks something is noticed here.
With ``SEXTANT_EFFORT`` above 1 all unit tests run there, not some.
"""

import importlib.util
import os
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant.testing.ports import free_port
from tests.support.demos import ROOT
from tests.support.effort import EFFORT
from tests.support.peers import needs_peer

# an environment may be made without pip
PIP_PYTHON = sys.executable if importlib.util.find_spec("pip") else str(Path(sys.base_prefix) / "bin" / "python3")
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
TEST_TOOLS = ("pytest", "hypothesis", "hpack", "grpcio", "kubernetes")
QUICK = [
    *(f"tests/unit/wire/test_wire_{name}.py" for name in ("tls", "server", "client", "h1", "grpc")),
    *(f"tests/unit/foundation/test_foundation_{name}.py" for name in ("registry_files_config", "yamlio")),
    *(f"tests/unit/client/test_client_{name}.py" for name in ("kubeconfig", "rest")),
    *(f"tests/unit/metrics/tsdb/test_metrics_{name}.py" for name in ("format", "database")),
    "tests/unit/telemetry/core/test_telemetry_collector.py",
    "tests/unit/scheduler/test_scheduler_cycle.py",
    "tests/unit/images/test_images_policy.py",
]
"""Where the dependencies are met."""
MANIFEST = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"b": "c"}}'

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1500),
    pytest.mark.ci,
]


@dataclass(frozen=True)
class Installed:
    """An environment with the package."""

    root: Path

    @property
    def python(self) -> str:
        return str(self.root / "bin" / "python")

    def pip(self, *words: str) -> None:
        done = subprocess.run(
            [PIP_PYTHON, "-m", "pip", "--python", self.python, "install", "-q", "--no-compile", *words],
            capture_output=True,
            text=True,
            check=False,
            env=os.environ | ({} if EFFORT > 1 else {"SEXTANT_NATIVE": "0"}),  # compiling takes minutes
        )
        assert done.returncode == 0, done.stderr

    def run(self, *words: str, stdin: str = "") -> str:
        # The peers' Python packages suit the locked versions only.
        env = os.environ | {"SEXTANT_PEERS": str(self.root / "no-peers")}
        done = subprocess.run(words, input=stdin, capture_output=True, text=True, check=False, cwd=ROOT, env=env)
        assert done.returncode == 0, f"{' '.join(words)}\n{done.stdout[-5000:]}{done.stderr[-5000:]}"
        return done.stdout


@pytest.fixture
def environment(tmp_path: Path) -> Installed:
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "env"], check=True)
    return Installed(tmp_path / "env")


def lowest() -> list[str]:
    """Each dependency at the lower bound that pyproject.toml gives it."""
    return [re.sub(r">=([\w.]+).*", r"==\1", text) for text in PROJECT["dependencies"]]


def tools() -> list[str]:
    return [text for text in PROJECT["optional-dependencies"]["dev"] if text.startswith(TEST_TOOLS)]


def works(installed: Installed, data: Path) -> None:
    """Start a cluster, keep something in it, and run the tests."""
    sextant = str(installed.root / "bin" / "sextant")
    where = ["--data-dir", str(data)]
    installed.run(sextant, "up", "--only", "control-plane", "--detach", "--port", str(free_port()), *where)
    try:
        kubeconfig = ["--kubeconfig", str(data / "kubeconfig")]
        assert "configmap/a created" in installed.run(sextant, *kubeconfig, "apply", "-f", "-", stdin=MANIFEST)
        assert installed.run(sextant, *kubeconfig, "get", "configmap", "a", "-o", "jsonpath={.data.b}") == "c"
    finally:
        installed.run(sextant, "down", *where)
    chosen = ["tests/unit"] if EFFORT > 1 else QUICK
    pytest_words = ["-m", "pytest", "-q", "-m", "not slow", "-p", "no:cacheprovider"]
    assert "passed" in installed.run(installed.python, *pytest_words, *chosen)


@needs_peer("git")
def test_a_git_url_with_the_newest_dependencies(environment: Installed, tmp_path: Path) -> None:
    environment.pip(f"git+{ROOT.as_uri()}", *tools())
    works(environment, tmp_path / "data")


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="the lowest versions have no wheels for this Python")
def test_a_wheel_with_the_lowest_dependencies(environment: Installed, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    without_compiler = os.environ | {"CC": "no-such-cc", "SEXTANT_NATIVE": ""}
    built = subprocess.run(command, cwd=ROOT, env=without_compiler, capture_output=True, text=True, check=True)
    assert "pure-Python form, because the C compiler no-such-cc is missing" in built.stderr
    wheel = next(tmp_path.glob("*-none-any.whl"))
    environment.pip("--only-binary", ":all:", str(wheel), *lowest(), *tools())
    works(environment, tmp_path / "data")

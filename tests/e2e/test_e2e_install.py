"""The package as users install it, outside of the checkout, with its newest and its lowest dependencies.

A new release of a dependency that breaks something is noticed here.
With ``SEXTANT_EFFORT`` above 1 all unit tests run there, not some.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support.clusters import network_namespace, why_no_node
from tests.support.demos import ROOT
from tests.support.effort import EFFORT
from tests.support.peers import needs_peer
from tests.support.wheels import PIP_PYTHON, build_environment, built_wheel, copy_build_inputs

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
TEST_TOOLS = ("pytest", "hypothesis", "hpack", "grpcio", "kubernetes")
QUICK = [
    *(f"tests/unit/wire/test_wire_{name}.py" for name in ("tls", "server", "client", "h1", "grpc")),
    *(f"tests/unit/foundation/test_foundation_{name}.py" for name in ("registry_files_config", "yamlio")),
    *(f"tests/unit/client/test_client_{name}.py" for name in ("kubeconfig", "rest")),
    *(f"tests/unit/prometheus/tsdb/test_metrics_{name}.py" for name in ("format", "database")),
    "tests/unit/collector/core/test_telemetry_collector.py",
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
            env=build_environment(),
        )
        assert done.returncode == 0, done.stderr

    @property
    def sextant(self) -> str:
        return str(self.root / "bin" / "sextant")

    def doctor(self) -> dict[str, str]:
        """Return the rest of each row of ``sextant doctor``, by the check's name."""
        done = subprocess.run(
            [self.sextant, "doctor"], capture_output=True, text=True, check=False, env=build_environment()
        )
        assert done.stderr == ""
        rows = (re.split(r"  +", line.strip()) for line in done.stdout.splitlines())
        return {check: " ".join(rest) for check, *rest in rows}

    def run(self, *words: str, stdin: str = "") -> str:
        # The peers' Python packages suit the locked versions only.
        env = build_environment() | {"SEXTANT_PEERS": str(self.root / "no-peers")}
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


def errors_in_logs(data: Path) -> list[str]:
    logs = "".join(path.read_text() for path in (data / "logs").glob("*.log"))
    assert logs
    return re.findall(r"(?m)^.*(?:ERROR|level=error|Error\b|Traceback).*$", logs)


def works(installed: Installed, data: Path) -> None:
    """Start a cluster, keep something in it, and run the tests."""
    sextant = installed.sextant
    where = ["--data-dir", str(data)]
    installed.run(sextant, "up", "--only", "control-plane", "--detach", "--port", str(free_port()), *where)
    try:
        kubeconfig = ["--kubeconfig", str(data / "kubeconfig")]
        assert "configmap/a created" in installed.run(sextant, *kubeconfig, "apply", "-f", "-", stdin=MANIFEST)
        assert installed.run(sextant, *kubeconfig, "get", "configmap", "a", "-o", "jsonpath={.data.b}") == "c"
    finally:
        installed.run(sextant, "down", *where)
    assert errors_in_logs(data) == []
    chosen = ["tests/unit"] if EFFORT > 1 else QUICK
    pytest_words = ["-m", "pytest", "-q", "-m", "not slow and not uncompiled", "-p", "no:cacheprovider"]
    assert "passed" in installed.run(installed.python, *pytest_words, *chosen)


def tool_settings(tooling: Installed) -> list[str]:
    """Return a command prefix that finds uv and pipx in ``tooling``, and keeps them out of the user's folders."""
    home = tooling.root / "tools"
    return [
        *("env", f"PATH={os.environ['PATH']}:{tooling.root / 'bin'}"),
        *(f"UV_TOOL_DIR={home}/venvs", f"UV_TOOL_BIN_DIR={home}/bin", f"UV_CACHE_DIR={home}/cache"),
        *(f"PIPX_HOME={home}", f"PIPX_BIN_DIR={home}/bin", f"PIPX_MAN_DIR={home}/man"),
    ]


def install_as_tool(installer: str, source: str, tooling: Installed, python: str = sys.executable) -> Installed:
    """Install with uv or pipx, which is put into ``tooling`` first."""
    tooling.pip(installer)
    program = ["uv", "tool"] if installer == "uv" else [installer]
    tooling.run(*tool_settings(tooling), *program, "install", "--python", python, source)
    return Installed(tooling.root / "tools" / "venvs" / "sextant-cloud")


def test_the_wheel_that_pip_builds_is_compiled_and_works_with_the_newest_dependencies(
    environment: Installed, tmp_path: Path
) -> None:
    environment.pip(*(text for text in lowest() if text.startswith("librt")))  # pip keeps it unless the wheel objects
    environment.pip(str(built_wheel()), *tools())
    assert environment.doctor()["code"] == "ok compiled"
    works(environment, tmp_path / "data")


@pytest.mark.long
@needs_peer("git")
@pytest.mark.parametrize(
    ("installer", "origin"), [("pip", "git"), ("uv", "checkout"), ("pipx", "checkout"), ("pipx", "git")]
)
def test_each_installer_compiles_and_its_remedy_installs_an_extra(
    installer: str, origin: str, environment: Installed, tmp_path: Path
) -> None:
    copy_build_inputs(tmp_path / "checkout")
    source = f"git+{ROOT.as_uri()}" if origin == "git" else str(tmp_path / "checkout")
    if installer == "pip":
        environment.pip(source)
    installed = environment if installer == "pip" else install_as_tool(installer, source, environment)
    assert installed.doctor()["code"] == "ok compiled"
    remedy = installed.doctor()["extra docker"].removeprefix("missing optional run ")
    environment.run(*tool_settings(environment), "sh", "-c", remedy)
    after = installed.doctor()
    assert (after["code"], after["extra docker"]) == ("ok compiled", "ok optional")


@pytest.mark.long
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
@needs_peer("git")
@pytest.mark.skipif(shutil.which("micromamba") is None, reason="micromamba is not installed")
def test_uv_takes_a_git_url_on_conda_forges_newest_python_to_a_first_answer(
    environment: Installed, tmp_path: Path
) -> None:
    conda = tmp_path / "conda"
    environment.run(
        "micromamba", "create", "-qy", "-p", str(conda), "--override-channels", "-c", "conda-forge", "python=3.14"
    )
    installed = install_as_tool("uv", f"git+{ROOT.as_uri()}", environment, str(conda / "bin" / "python"))
    assert installed.doctor()["code"] == "ok compiled"
    script = """
        sextant init shop >/dev/null && sextant dev --once shop >printed &&
        curl -sS --noproxy '*' "$(tail -n 1 printed)"
        code=$?; sextant down >&2 && exit $code
    """
    data = tmp_path / "data"
    variables = {"SEXTANT_DATA_DIR": str(data), "PATH": f"{installed.root / 'bin'}:/usr/sbin:/usr/bin:/sbin:/bin"}
    with network_namespace() as prefix:
        done = subprocess.run(
            [*prefix, "sh", "-c", script],
            cwd=tmp_path,
            env=build_environment() | variables,
            capture_output=True,
            text=True,
            check=False,
        )
    assert (done.returncode, done.stdout) == (0, "Hello from shop\n"), done.stderr
    assert errors_in_logs(data) == []


@pytest.mark.skipif(sys.version_info >= (3, 15), reason="the lowest versions have no wheels for this Python")
@pytest.mark.long
def test_a_wheel_with_the_lowest_dependencies(environment: Installed, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    without_compiler = os.environ | {"CC": "no-such-cc", "SEXTANT_NATIVE": ""}
    built = subprocess.run(command, cwd=ROOT, env=without_compiler, capture_output=True, text=True, check=True)
    assert "pure-Python form, because the C compiler no-such-cc is missing" in built.stderr
    wheel = next(tmp_path.glob("*-none-any.whl"))
    environment.pip("--only-binary", ":all:", str(wheel), *lowest(), *tools())
    works(environment, tmp_path / "data")

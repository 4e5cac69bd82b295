"""Running what the pages show, and comparing it with what they say."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support.demos import ROOT, Demo, demos, matches, missing_for
from tests.support.privileges import why_unprivileged

# Each starts a cluster to show what other quick tests check too.
LONG_PAGES = {
    "docs/how-to/back-up-and-restore.md",
    "docs/how-to/collect-telemetry.md",
    "docs/how-to/develop-an-application.md",
    "docs/how-to/monitor-an-application.md",
    "docs/how-to/operate-the-store.md",
    "docs/how-to/plan-a-gitops-commit.md",
    "docs/how-to/program-the-mesh.md",
    "docs/how-to/release-an-operator.md",
    "docs/how-to/run-an-application.md",
    "docs/how-to/save-and-restore-snapshots.md",
    "docs/how-to/serve-models.md",
    "docs/how-to/test-in-ci.md",
    "docs/how-to/test-with-real-containers.md",
    "docs/how-to/use-kubernetes-from-python.md",
    "docs/how-to/use-macos-or-windows.md",
    "docs/how-to/use-the-cri-from-python.md",
    "docs/how-to/use-the-mesh.md",
    "docs/how-to/write-an-operator.md",
    "docs/tutorials/develop-a-compose-project.md",
    "docs/tutorials/plan-and-why.md",
    "docs/tutorials/test-with-go.md",
    "docs/tutorials/test-with-python.md",
    "examples/01-hello/README.md",
    "examples/02-operator/README.md",
    "examples/03-extension-apiserver/README.md",
    "examples/collector-processor/README.md",
    "examples/cri-client/README.md",
    "examples/dependency-proxy/README.md",
    "examples/envoy-clusters/README.md",
    "examples/etcd-election/README.md",
    "examples/informer/README.md",
    "examples/metric-alert/README.md",
    "examples/task-group/README.md",
}


class DemoShell:
    """A shell in a folder that looks like the checkout, with a cluster of its own."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.stand_ins = {"/var/lib/sextant": self.data, "/mnt/ssd": directory / "ssd"}
        (directory / "ssd").mkdir()
        (directory / ".venv").symlink_to(sys.prefix)
        (directory / "src").symlink_to(ROOT / "src")
        (directory / ".gitconfig").write_text("[user]\nname = reader\nemail = reader@example.com\n")

    def run(self, demo: Demo, tree: Path = ROOT) -> list[list[str]]:
        """The output of each step, with the examples of ``tree``."""
        (self.directory / "examples").symlink_to(tree / "examples")
        marker = "@@@ next step @@@"
        port = f"--port {free_port()}" if why_unprivileged() else ""  # root has a network of its own
        for name, text in demo.files:
            (self.directory / name).parent.mkdir(exist_ok=True)
            (self.directory / name).write_text(text)
        setup = ["exec 2>&1 </dev/null", "ip link set lo up 2>/dev/null"]
        if "lan" in demo.kinds:
            setup.append("ip link add lan up type bridge && ip address add 192.0.2.1/24 dev lan")
        if demo.needs_cluster:
            setup += [
                "trap 'kill $(jobs -p) 2>/dev/null; sextant down' EXIT",
                "set +m",
                f"sextant up --detach {demo.up_flags} {port} >up.log",
            ]
        else:
            # jobs have names, as for a reader; their ends are not announced
            setup += [
                "trap 'kill $(jobs -p); wait' EXIT",
                "mkdir -p data/logs",
                "touch up.log data/logs/none.log",
                "set +m",
            ]
        body = [line for step in demo.steps for line in (f"echo; echo '{marker}'", self._with_own_paths(step.script))]
        ending = [f"echo; echo '{marker}'", f"cd '{self.directory}'", "cat up.log", "cat data/logs/*.log >logs"]
        script = self._script("demo.sh", [*setup, *body, *ending])
        if "simulated" in demo.kinds:
            script = self._script("outer.sh", ["ip link set lo up 2>/dev/null", "exec sextant test -- bash demo.sh"])
        private = [] if why_unprivileged() else ["unshare", "--net"]
        path = f"{Path(sys.prefix) / 'bin'}:{os.environ['PATH']}"
        environment = {"PATH": path, "HOME": str(self.directory), "SEXTANT_DATA_DIR": str(self.data), "LANG": "C.UTF-8"}
        if search_path := os.environ.get("PYTHONPATH"):  # it selects the compiled form
            environment["PYTHONPATH"] = os.pathsep.join(map(os.path.abspath, search_path.split(os.pathsep)))
        if "go" in demo.kinds:  # Go needs its settings, its caches and the network
            private, environment = [], {**os.environ, **environment, "HOME": str(Path.home())}
        result = subprocess.run(
            [*private, "timeout", str(demo.timeout_seconds), "bash", script],
            cwd=self.directory,
            env=environment,
            capture_output=True,
            text=True,
            timeout=demo.timeout_seconds + 10,
            check=False,
        )
        assert result.returncode == 0, result.stdout
        outputs = [part.strip("\n").split("\n") for part in self._with_shown_paths(result.stdout).split(marker)]
        assert len(outputs) == len(demo.steps) + 2, result.stdout + result.stderr
        return outputs[1:]

    def _with_own_paths(self, script: str) -> str:
        for shown, own in self.stand_ins.items():
            script = script.replace(shown, str(own))
        return script

    def _with_shown_paths(self, output: str) -> str:
        for shown, own in self.stand_ins.items():
            output = output.replace(str(own), shown)
        return output

    def _script(self, name: str, lines: list[str]) -> Path:
        path = self.directory / name
        path.write_text("\n".join(lines))
        return path


@pytest.fixture
def demo_shell(tmp_path: Path) -> DemoShell:
    return DemoShell(tmp_path)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "demo" in metafunc.fixturenames:
        cases = [pytest.param(demo, marks=[pytest.mark.long] if demo.page in LONG_PAGES else []) for demo in demos()]
        metafunc.parametrize("demo", cases, ids=str)


@pytest.fixture
def runnable(demo: Demo) -> Demo:
    if reason := missing_for(demo):
        pytest.skip(reason)
    return demo


@pytest.fixture
def compare():
    return matches

"""The portable commands on Windows' Python under Wine, installed from the pure wheel."""

import re
import shlex
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support import demos, wine
from tests.support.clusters import Result, until
from tests.support.go_programs import built
from tests.support.peers import peer

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(bool(wine.why_no_wine()), reason=wine.why_no_wine()),
]

WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "example.com/web:1", resources: {requests: {cpu: 100m}}}]
"""
TOO_LARGE = WEB.replace("web", "huge").replace("100m", "9000")
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}


class User:
    """Someone who works in a folder of ``D:``. Its name has a space, and a letter that the code page lacks."""

    FOLDER = "Łucja's project"

    def __init__(self, windows):
        self.windows = windows
        self.folder = windows.drive / self.FOLDER
        self.temporary = windows.drive / "temporary files"
        self.variables = {"PYTEST_ADDOPTS": "-p no:asyncio"}  # installed for our unit tests; warns without settings

    def write(self, name, text, encoding="utf-8"):
        """Write a file with CRLF, and return its path on Windows."""
        file = self.folder / name
        file.parent.mkdir(exist_ok=True)
        file.write_text(text, encoding=encoding, newline="\r\n")
        return self.path(name)

    def install(self, program):
        (self.windows.drive / "Tools").mkdir(exist_ok=True)
        shutil.copy(peer(program), self.windows.drive / "Tools")

    def path(self, name):
        return f"D:/{self.FOLDER}/{name}".replace("/", "\\")

    @contextmanager
    def started(self, *arguments):
        command = self.windows.command(*arguments, folder=f"{wine.DRIVE_D}/{self.FOLDER}", variables=self.variables)
        with subprocess.Popen(command, encoding="utf-8", errors="replace", **PIPES) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *arguments, code=0):
        with self.started(*arguments) as process:
            out, err = process.communicate(timeout=900)
        assert process.returncode == code, out + err
        return Result(code, out, err)

    def programs(self):
        """Return the command lines of the Windows programs that are not Wine's own."""
        lines = self.windows.processes().values()
        return [line for line in lines if ".exe" in line.lower() and not line.lower().startswith("c:\\windows\\")]


@pytest.fixture(scope="module")
def root():
    return wine.root_with_sextant()


@pytest.fixture
def windows(root, tmp_path):
    with wine.running(root, tmp_path) as machine:
        yield machine


@pytest.fixture
def user(windows):
    """Every test also checks that no process and no temporary folder is left."""
    user = User(windows)
    user.folder.mkdir()
    user.temporary.mkdir()
    user.run("reg", "add", r"HKCU\Environment", "/f", "/v", "TEMP", "/d", r"D:\temporary files")
    yield user
    until(lambda: not user.programs(), what=f"these have ended: {user.programs()}")
    assert list(user.temporary.glob("sextant*")) == []


def test_the_python_tutorial(user):
    (tutorial,) = (demo for demo in demos.demos() if demo.page == "docs/tutorials/test-with-python.md")
    for name, text in tutorial.files:
        user.write(name, text)
    passing, failing, listing = tutorial.steps
    for step, code in ((passing, 0), (failing, 1)):
        result = user.run(*shlex.split(step.command), code=code)
        assert demos.matches(step.expected, (result.out + result.err).splitlines()), result
    assert sorted(file.name for file in (user.folder / "report").iterdir()) == listing.expected


def test_the_pytest_fixture_as_the_manual_shows_it(user):
    page = (demos.ROOT / "docs/reference/pytest-fixture.md").read_text()
    tests, definition, *_ = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    user.write("test_widgets.py", tests)
    user.write("crds/widgets.yaml", definition, "utf-16")
    assert "2 passed" in user.run("python", "-m", "pytest", "-Werror").out


def test_a_sample_of_the_unit_tests(windows):
    """``python -m tests.support.wine -m pytest --portable`` runs them all."""
    platform_layer = sorted(wine.ROOT.glob("tests/unit/foundation/test_foundation_platform*.py"))
    sample = [str(file.relative_to(wine.ROOT)) for file in platform_layer]
    sample += ["tests/unit/client/test_client_exec_plugin.py", "tests/unit/etcd/test_store_etcd_bugs.py"]
    arguments = ["-q", "--portable", "--timeout=300", *sample]
    assert wine.relay(windows.command("python", "-m", "pytest", *arguments, folder=wine.CHECKOUT)) == 0


@pytest.fixture
def linux_cluster(user):
    """A cluster of Linux's Sextant on the machine's loopback, which is the user's current context."""
    user.write("running.yaml", f"{WEB}---{TOO_LARGE}")
    script = 'sextant test advance 10m && cp "$KUBECONFIG" "kube config" && echo ready && cat'
    command = [*user.windows.network, sys.executable, "-m", "sextant", "test", "--nodes=1", "-f", "running.yaml"]
    command += ["--", "sh", "-c", script]
    with subprocess.Popen(
        command, cwd=user.folder, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as cluster:
        assert cluster.stdout.readline() == "ready\n"
        user.variables["KUBECONFIG"] = user.path("kube config")
        yield


@pytest.mark.usefixtures("linux_cluster")
class TestAnotherCluster:
    def test_why_names_the_cause(self, user):
        report = user.run("sextant", "why", "--no-connect", code=1).out
        assert "deployment/huge in default" in report
        assert "insufficient cpu" in report
        assert "deployment/web" not in report

    def test_plan_drains_the_only_node(self, user):
        report = user.run("sextant", "plan", "--drain", "node-1", code=1).out
        assert "deployment/web in default" in report

    def test_plan_applies_powershells_file_with_kubectl_and_only_to_the_copy(self, user):
        user.install("kubectl.exe")
        manifest = user.write("new version/web.yaml", WEB.replace("web:1", "web:2"), "utf-16")
        report = user.run("sextant", "plan", "-f", manifest).out
        assert "example.com/web:1 -> example.com/web:2" in report
        assert "0 to create, 1 to change, 0 to delete, 1 to restart" in report
        assert user.run("kubectl", "get", "deploy/web", "-o", "jsonpath={..image}").out == "example.com/web:1"

    def test_plan_installs_a_chart_with_helm_on_a_saved_copy(self, user):
        user.install("helm.exe")
        user.write("my chart/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n")
        user.write("my chart/templates/shop.yaml", WEB.replace("web", "shop").replace("100m", '"{{ .Values.cpu }}"'))
        values = user.write("my values.yaml", "cpu: 7000\n")
        user.run("sextant", "plan", "--save", user.path("my cluster.plan"))
        chart = ["--chart", user.path("my chart"), "--release", "shop", "--values", values]
        report = user.run("sextant", "plan", "--from", user.path("my cluster.plan"), *chart, code=1).out
        assert "deployment/shop in default" in report
        assert "it requests 7k" in report
        assert "Plan: 1 problem" in report


LINGERING = """
import subprocess, sys, time
subprocess.Popen([sys.executable, "-c", "import time; print('ready', flush=True); time.sleep(900)"],
                 stdout=sys.stdout, creationflags=subprocess.DETACHED_PROCESS | subprocess.CREATE_NEW_PROCESS_GROUP)
time.sleep(900)
"""
# "interpreter" runs Sextant without the launchers of pip and venv, whose own job objects would do its work.
KILLER = """
import os, subprocess, sys
launch = {
    "launcher": ["sextant"],
    "interpreter": [sys._base_executable, "-m", "sextant"],
}[sys.argv[1]]
variables = os.environ | {"__PYVENV_LAUNCHER__": sys.executable}
sextant = subprocess.Popen([*launch, "test", *sys.argv[2:]], env=variables, stdin=subprocess.DEVNULL)
input()
sextant.kill()
input()
"""


def assert_a_kill_ends_everything(user, victim, *arguments):
    with user.started("python.exe", user.write("killer.py", KILLER), victim, *arguments) as killer:

        def others():
            return [line for line in user.programs() if "killer.py" not in line]

        assert killer.stdout.readline() == "ready\n"
        assert any("sleep(900)" in line for line in others())
        assert list(user.temporary.glob("sextant*"))
        print(file=killer.stdin, flush=True)
        until(lambda: not others(), what="only the killer is left")
        killer.communicate("\n")
        assert killer.returncode == 0


@pytest.mark.parametrize("victim", ["launcher", "interpreter"])
def test_a_killed_run_leaves_no_process(user, victim):
    assert_a_kill_ends_everything(user, victim, "--", "python", user.write("lingering.py", LINGERING))


MODULE = "module suite\n\ngo 1.26.0\n\nrequire sigs.k8s.io/controller-runtime v0.25.3\n"
SUITE = """package main

import (
    "context"
    "fmt"
    "os"
    "os/exec"
    "time"

    "github.com/go-logr/logr"
    core "k8s.io/api/core/v1"
    meta "k8s.io/apimachinery/pkg/apis/meta/v1"
    "sigs.k8s.io/controller-runtime/pkg/client"
    "sigs.k8s.io/controller-runtime/pkg/envtest"
    "sigs.k8s.io/controller-runtime/pkg/log"
)

func must(err error) {
    if err != nil {
        panic(err)
    }
}

// Creates a pod, runs the arguments, restarts the API server if RESTART is set, and prints the phase of the pod.
func main() {
    log.SetLogger(logr.Discard())
    env := &envtest.Environment{ControlPlaneStartTimeout: 3 * time.Minute, ControlPlaneStopTimeout: time.Minute}
    config, err := env.Start()
    must(err)
    api, err := client.New(config, client.Options{})
    must(err)
    pod := &core.Pod{ObjectMeta: meta.ObjectMeta{Name: "web", Namespace: "default"}}
    pod.Spec.Containers = []core.Container{{Name: "web", Image: "example.com/web:1"}}
    must(api.Create(context.Background(), pod))
    command := exec.Command(os.Args[1], os.Args[2:]...)
    command.Stdout, command.Stderr = os.Stdout, os.Stderr
    must(command.Run())
    if os.Getenv("RESTART") != "" {
        must(env.ControlPlane.APIServer.Stop())
        must(env.ControlPlane.APIServer.Start())
        user, err := env.AddUser(envtest.User{Name: "tester", Groups: []string{"system:masters"}}, nil)
        must(err)
        api, err = client.New(user.Config(), client.Options{}) // each start has a new certificate authority
        must(err)
    }
    must(api.Get(context.Background(), client.ObjectKeyFromObject(pod), pod))
    fmt.Println(pod.Status.Phase)
    must(env.Stop())
}
"""


class TestEnvtest:
    @pytest.fixture
    def suite(self, user, tmp_path_factory):
        shutil.copy(built(MODULE, SUITE, tmp_path_factory.mktemp("go"), system="windows"), user.folder / "suite.exe")
        return user.path("suite.exe")

    def test_a_suites_pod_runs(self, user, suite):
        result = user.run("sextant", "test", "--envtest", "--nodes", "1", "--", suite, "sextant", "test", "settle")
        assert result == Result(0, "Running\n", "")

    def test_objects_survive_a_restart_of_the_api_server(self, user, suite):
        user.variables["RESTART"] = "1"
        result = user.run("sextant", "test", "--envtest", "--api-only", "--", suite, "cmd", "/c", "exit")
        assert result == Result(0, "Pending\n", "")

    def test_a_killed_run_leaves_no_server(self, user, suite):
        command = [suite, "python", user.write("lingering.py", LINGERING)]
        assert_a_kill_ends_everything(user, "interpreter", "--envtest", "--", *command)

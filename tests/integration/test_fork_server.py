"""Short commands give the same result from the fork server as from their own process."""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import sextant
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster, until
from tests.support.fork_servers import COLD, Commands, state_of

pytestmark = [pytest.mark.xdist_group("fork-server"), pytest.mark.timeout(300)]

MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kept"}, "data": {"text": "Grüße"}}
WATCH = "get configmaps --watch"
warm_and_cold = pytest.mark.parametrize("variables", [{}, COLD], ids=["warm", "cold"])


@contextlib.contextmanager
def cluster_in(root, prefix=()):
    cluster = Cluster(root, list(prefix))
    cluster.start("--only", "control-plane", "--port", str(free_port()))
    try:
        yield Commands(cluster, root)
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("fork-server")) as commands:
        (commands.folder / "map.json").write_text(json.dumps(MAP))
        assert commands.run("apply -f map.json").code == 0
        yield commands
    assert not commands.processes()


@pytest.fixture
def commands(started):
    started.warm_up()
    until(lambda: len(started.processes()) == 1, what="the workers of earlier commands have ended")
    return started


@contextlib.contextmanager
def watching(commands, variables, before=""):
    """Yield a client whose watch has begun, in a process group of its own as a shell's job is."""
    pipe, environment = subprocess.PIPE, commands.cluster.environment | variables
    line = [*commands.cluster.prefix, *commands.line(WATCH, before)]
    with subprocess.Popen(line, stdout=pipe, stderr=pipe, env=environment, process_group=0) as client:
        try:
            assert client.stdout.readline().startswith(b"NAME")
            assert commands.was_warm == (variables != COLD)
            yield client
        finally:
            client.kill()


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("get configmap kept -o yaml", 0, "Grüße"),
        ("-n kube-system get serviceaccounts default -o name", 0, "serviceaccount/default"),
        ("get configmap absent", 1, "NotFound"),
        ("get --no-such-flag", 2, "for usage"),
        ("describe configmap kept", 0, "Grüße"),
        ("apply -f map.json", 0, "configmap/kept"),
        ("delete configmap absent --ignore-not-found", 0, ""),
        ("api-resources", 0, "deployments"),
        ("get configmap kept -o name 2>&1 >&-", 0, ""),
        ("get configmap kept -o name --kubeconfig /dev/fd/9 9<data/kubeconfig", 0, "configmap/kept"),
        ("get configmap kept -o name >/dev/full", 1, "No space left"),
    ],
)
def test_a_served_command_has_the_same_output_and_exit_code(commands, words, code, text):
    result = commands.both(words)
    assert commands.was_warm
    assert result.code == code
    assert text in result.out + result.err


def test_a_command_has_its_callers_environment_and_umask_and_leaves_nothing(commands):
    (commands.folder / "compose.yaml").write_text("{name: a, services: {a: {image: 'a:${TAG:-none}'}}}")
    assert commands.both("compose config --images", env={"TAG": "2"}).out == "a:2\n"
    assert commands.was_warm
    commands.run("compose config -o merged.yaml", "umask 027; exec")
    assert commands.was_warm
    assert "a:none" in (commands.folder / "merged.yaml").read_text()
    assert (commands.folder / "merged.yaml").stat().st_mode & 0o777 == 0o640


def test_the_callers_lock_is_free_as_soon_as_the_command_has_ended(commands):
    with (commands.folder / "lock").open("w") as probe:
        for _ in range(20):
            with (commands.folder / "lock").open("w") as held:
                fcntl.flock(held, fcntl.LOCK_EX)
                line, environment = commands.line("get namespace default -o name", ""), commands.cluster.environment
                client = subprocess.Popen(line, env=environment, pass_fds=[held.fileno()], stdout=subprocess.DEVNULL)
            assert client.wait() == 0
            fcntl.flock(probe, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.flock(probe, fcntl.LOCK_UN)
            assert commands.was_warm


@pytest.mark.parametrize("source", ["-", "/dev/stdin", "<(cat map.json)"])
def test_a_command_that_reads_a_pipe_is_handed_back_with_the_pipe_unread(commands, source):
    assert "configmap/kept" in commands.both(f"apply -f {source}", stdin=json.dumps(MAP)).out
    assert not commands.was_warm


def test_a_credential_plugin_runs_once_and_as_a_child_of_the_client(commands, tmp_path):
    pki = commands.cluster.data_dir / "pki"
    status = {
        "clientCertificateData": (pki / "admin.crt").read_text(),
        "clientKeyData": (pki / "admin.key").read_text(),
    }
    version = "client.authentication.k8s.io/v1"
    (tmp_path / "reply").write_text(json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status}))
    script = f"echo $PPID >>{tmp_path}/parents; cat {tmp_path}/reply"
    plugin = {"apiVersion": version, "command": "sh", "args": ["-c", script], "interactiveMode": "Never"}
    config = {
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "sextant", "user": "a"}}],
        "users": [{"name": "a", "user": {"exec": plugin}}],
    }
    (tmp_path / "config").write_text(json.dumps(config))
    variables = {"KUBECONFIG": f"{tmp_path}/config:{commands.cluster.kubeconfig}"}
    result = commands.run("get cm kept -o name", "echo $$; exec", env=variables)
    assert result.lines == [(tmp_path / "parents").read_text().strip(), "configmap/kept"], result.err


@warm_and_cold
@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, -15), (signal.SIGKILL, -9)])
def test_a_signal_ends_the_command(commands, variables, number, code):
    with watching(commands, variables) as client:
        os.killpg(client.pid, number)
        assert client.communicate()[1].strip() == b""  # it returns only when the worker has closed the pipes too
        assert client.returncode == code


@warm_and_cold
def test_an_ignored_signal_stays_ignored(commands, variables):
    with watching(commands, variables, "trap '' HUP; exec") as client:
        client.send_signal(signal.SIGHUP)
        client.send_signal(signal.SIGINT)
        assert client.wait() == 130


def test_ctrl_z_stops_the_worker_too(commands):
    with watching(commands, {}) as client:
        (worker,) = commands.workers()
        client.send_signal(signal.SIGTSTP)
        until(lambda: state_of(worker) == state_of(client.pid) == "T")
        client.send_signal(signal.SIGCONT)
        until(lambda: state_of(worker) != "T")
        client.send_signal(signal.SIGTSTP)
        until(lambda: state_of(worker) == "T")
    until(lambda: not commands.workers(), what="the stopped worker dies with its client")


def test_a_killed_worker_is_a_failure(commands):
    with watching(commands, {}) as client:
        os.kill(*commands.workers(), signal.SIGKILL)
        assert b"has been killed" in client.communicate()[1]
        assert client.returncode == 1


def test_a_closed_pipe_ends_the_command_alike(commands):
    closed = "exec 8> >(true); wait $!; exec"
    assert commands.both("get clusterroles -o yaml >&8", closed).err == ""
    assert commands.was_warm


def test_a_frozen_server_only_delays_a_command(commands):
    (server,) = commands.processes()
    os.kill(server, signal.SIGSTOP)
    try:
        assert commands.run("get cm kept -o name").out == "configmap/kept\n"
    finally:
        os.kill(server, signal.SIGCONT)


@pytest.mark.parametrize(
    "before",
    [
        "ulimit -n 200; exec",
        "exec nice",
        "exec setpriv --no-new-privs",
        "PYTHONPATH=/opt/other exec",
        "PYTHONWARNINGS=error exec",
        "LD_LIBRARY_PATH=/opt/other exec",
        pytest.param("exec unshare --mount", marks=pytest.mark.root),
        pytest.param("exec setpriv --bounding-set=-net_raw", marks=pytest.mark.root),
    ],
)
def test_a_caller_with_other_limits_namespaces_or_code_runs_the_command_itself(commands, before):
    assert commands.run("get cm kept -o name", before).out == "configmap/kept\n"
    assert not commands.was_warm


@pytest.mark.root
def test_another_user_is_not_served_even_if_the_socket_is_open(commands):
    """The probe connects as root, since the folders are closed, and is another user only to the server."""
    socket = commands.cluster.data_dir / "run/commands.sock"
    assert socket.stat().st_mode & 0o077 == 0
    as_other = "exec setpriv --reuid=1 --inh-caps=+dac_override --ambient-caps=+dac_override"
    commands.run("get cm kept -o name", as_other)
    assert not commands.was_warm
    probe = (
        "import os, socket; os.chdir(%r); s = socket.socket(socket.AF_UNIX); s.connect('commands.sock');"
        "print(s.recv(4))"
    )
    command = [*as_other.split()[1:], sys.executable, "-c", probe % str(socket.parent)]
    assert commands.cluster.run(command, timeout=8).out == "b''\n"


def test_after_an_upgrade_commands_run_the_new_code_and_running_ones_go_on(tmp_path):
    package = Path(shutil.copytree(sextant.__path__[0], tmp_path / "installed/sextant"))
    for library in Path(sextant.__path__[0]).parent.glob("sextant__mypyc*"):
        shutil.copy(library, package.parent)
    with cluster_in(tmp_path, ["env", f"PYTHONPATH={package.parent}"]) as commands:
        commands.warm_up()
        with watching(commands, {}) as client:
            module = package / "_tools/cli/commands/get.py"
            module.write_text(module.read_text().replace("Show one or many", "The new build shows"))
            assert "The new build shows" in commands.run("get --help").out
            assert not commands.was_warm
            commands.warm_up()
            assert "The new build shows" in commands.run("get --help").out
            assert commands.was_warm
            (tmp_path / "map.json").write_text(json.dumps(MAP))
            commands.run("apply -f map.json")
            assert any(line.startswith(b"kept") for line in client.stdout)

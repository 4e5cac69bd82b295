"""A test's command: its exit code, its environment, and that neither processes nor files outlive it."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.children.processes import started, temporary_directory
from sextant._shared.foundation.children.reaper import parents
from sextant._tools.testkit.control_client import ControlError, Endpoint, find_endpoint
from sextant._tools.testkit.environment import command_environment
from tests.support.cables import needs_namespaces
from tests.support.waits import until

DAEMON = "(setsid sleep 300 & echo $!)"


@pytest.mark.parametrize(
    ("argv", "code", "output"),
    [
        (["sh", "-c", "echo out; echo err >&2; exit 7"], 7, "out\nerr\n"),
        (["sh", "-c", "kill -KILL $$"], 137, ""),
        (["sh", "-c", "kill -PIPE $$"], 141, ""),
        (["env"], 0, "ONLY=this\n"),
        (["printf", "\udcff\n"], 0, "\udcff\n"),
        (["no-such-program"], 127, "error: cannot run 'no-such-program': command not found\n"),
        (["/"], 126, "error: cannot run '/': Permission denied\n"),
    ],
)
async def test_exit_codes_are_a_shells(argv, code, output, tmp_path):
    async with started(argv, {"ONLY": "this"}, tmp_path / "out") as child:
        assert await child.wait() == code
    assert os.fsdecode((tmp_path / "out").read_bytes()) == output


@pytest.mark.parametrize("then", ["exit", "sleep 300"])
async def test_a_daemon_ends_with_the_block(then, tmp_path):
    async with started(["sh", "-c", f"{DAEMON}; {then}"], os.environ, tmp_path / "out") as child:
        await until((tmp_path / "out").read_text)
    assert not {child.pid, int((tmp_path / "out").read_text())} & parents().keys()


async def test_what_a_command_leaves_running_can_be_given_time_to_stop(tmp_path):
    script = "cd $0; mkfifo up; (trap 'sleep 0.1; echo stopped; exit' TERM; sleep 300 & echo >up; wait) & read _ <up"
    async with started(["sh", "-c", script, str(tmp_path)], os.environ, tmp_path / "out", grace_seconds=5) as child:
        assert await child.wait() == 0
    assert "stopped" in (tmp_path / "out").read_text()


async def test_nothing_survives_a_sigkill_of_the_starters_process_group(tmp_path):
    program = f"""
import asyncio, os
from sextant._shared.foundation.children.processes import started, temporary_directory
async def main():
    with temporary_directory() as directory:
        script = "{DAEMON}; while :; do mkdir -p $0/busy; done"
        async with started(["sh", "-c", script, str(directory)], os.environ) as child:
            await child.wait()
asyncio.run(main())
"""
    env = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", program], env=env, stdout=-1, start_new_session=True) as starter:
        daemon = int(starter.stdout.readline())
        assert list(tmp_path.iterdir())
        os.killpg(starter.pid, signal.SIGKILL)
    await until(lambda: not list(tmp_path.iterdir()))
    assert daemon not in parents()


def test_a_temporary_directory_is_private_and_removed():
    with temporary_directory("with 'odd' $name ") as directory:
        assert directory.stat().st_mode & 0o777 == 0o700
        (directory / "read-only/inner").mkdir(parents=True)
        (directory / "read-only").chmod(0o500)
    assert not directory.exists()


@pytest.mark.long
@pytest.mark.skipif(not Path("/bin/ps").exists(), reason="ps is not installed")
def test_processes_are_found_without_proc(tmp_path):
    assert parents(tmp_path)[os.getpid()] == os.getppid()


LEAVE_A_MOUNT = """
import subprocess, sys
from sextant._shared.foundation.children.processes import temporary_directory
with temporary_directory("with space ") as directory:
    (directory / "volume").mkdir()
    subprocess.check_call(["mount", "--bind", sys.argv[1], directory / "volume"])
"""


@pytest.mark.root
@needs_namespaces
def test_a_folder_that_the_command_left_mounted_is_not_emptied(tmp_path):
    (project := tmp_path / "project").mkdir()
    (project / "kept").touch()
    command = ["unshare", "--mount", sys.executable, "-c", LEAVE_A_MOUNT, project]
    done = subprocess.run(command, env=os.environ | {"TMPDIR": str(tmp_path)}, capture_output=True, check=True)
    assert (project / "kept").exists()
    assert b"is not removed, since a file system is mounted in it" in done.stderr


def test_no_inherited_variable_names_another_cluster(tmp_path):
    names = """KUBECONFIG KUBERNETES_SERVICE_HOST KUBERNETES_MASTER KUBERNETES_AUTH_TOKEN HELM_KUBEAPISERVER KUBE_HOST
        HELM_KUBECONTEXT KUBE_CONFIG_PATH K8S_AUTH_KUBECONFIG SEXTANT_DATA_DIR SEXTANT_TEST_CONTROL
        SEXTANT_POD_NETWORK ETCDCTL_ENDPOINTS ETCDCTL_DISCOVERY_SRV ETCDCTL_CERT"""
    inherited = dict.fromkeys(names.split(), "production") | {"KUBERNETES_VERSION": "1.37", "no_proxy": ".corp"}
    environment = command_environment(tmp_path, tmp_path / "kubeconfig", inherited)
    assert "production" not in str(environment)
    assert environment["KUBERNETES_VERSION"] == "1.37"
    assert environment["NO_PROXY"] == environment["no_proxy"] == ".corp,127.0.0.1"


def test_a_control_command_finds_the_cluster_of_its_own_test_process(tmp_path):
    def announce(port, parent):
        endpoint = Endpoint(port, "token", f"https://127.0.0.1:{port}", os.getpid(), parent)
        (tmp_path / f"{port}.json").write_text(json.dumps(endpoint._asdict()))

    with pytest.raises(ControlError, match="no test cluster is running"):
        find_endpoint(tmp_path)
    announce(1, parent=-1)
    assert find_endpoint(tmp_path).port == 1
    announce(2, os.getppid())
    assert find_endpoint(tmp_path).port == 2
    announce(3, os.getppid())
    with pytest.raises(ControlError, match=r"choose one with --server: \S+:2, \S+:3"):
        find_endpoint(tmp_path)
    assert find_endpoint(tmp_path, "https://127.0.0.1:3/").port == 3

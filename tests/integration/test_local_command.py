"""``sextant test --local`` with a chart, alone and with ``--explore``."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.children.reaper import parents
from tests.support.clusters import until
from tests.support.greeter import manager
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), needs_peer("helm"), needs_peer("kubectl")]
CHART = Path(manager.__file__).with_name("chart")
TEST = [sys.executable, "-m", "sextant", "test"]
LOCAL = f"--local=example.com/greeter={shlex.join([sys.executable, manager.__file__])}"
INSTALL = f"helm install greeter {shlex.quote(str(CHART))} --wait"
GREET = """echo '{"apiVersion": "example.com/v1", "kind": "Greeting", "metadata": {"name": "a"}}' |
kubectl create --validate=false -f -"""


def run(*words):
    return subprocess.run([*TEST, *words], capture_output=True, text=True, check=False)


def descendants(pid):
    table, found = parents(), [pid]
    for ancestor in found:
        found.extend(child for child, parent in table.items() if parent == ancestor)
    return found


def command_line(pid):
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text("utf-8")
    return ""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_deleted_pod_comes_back_and_a_signal_leaves_nothing(number, tmp_path):
    script = f"""{INSTALL} >&2
        kubectl delete pod --all >&2
        kubectl wait pod --all --for=condition=Ready --timeout=5m >&2
        sextant test settle
        {GREET}
        exec sleep 900"""
    command, env = [*TEST, LOCAL, "--", "sh", "-ec", script], os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            assert process.stdout.readline() == "greeting.example.com/a created\n"
            family = descendants(process.pid)
            assert sum("--pod=greeter-" in command_line(pid) for pid in family) == 1
        finally:
            process.send_signal(number)
    until(lambda: not any(map(command_line, family)) and not list(tmp_path.iterdir()))
    assert str(tmp_path) not in Path("/proc/mounts").read_text("utf-8")


def test_a_program_that_never_ran_fails_the_test():
    done = run("--local=misspelt=true", "-f", CHART / "templates", "--", "sextant", "test", "settle")
    assert done.returncode == 1
    assert "no container with this image has started (images on the nodes: example.com/greeter:v1)" in done.stderr


def test_a_finding_shows_the_request_that_did_the_harm():
    faults = ["crash:1:create:configmaps::1", "crash:0:patch:secrets::1"]
    flags = ["--explore", "--patience=1s", "--jobs=2", *(f"--replay={fault}" for fault in faults)]
    done = run(*flags, f"{LOCAL} --generate-names", "--setup", INSTALL, "--", "sh", "-ec", GREET)
    assert "Faults: 1 passed, 1 failed." in done.stdout, done.stdout + done.stderr
    assert "doubled: ConfigMap default/a-*" in done.stdout
    assert "Created in step 1, after the fault, by: POST /api/v1/namespaces/default/configmaps" in done.stdout

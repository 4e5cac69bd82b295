"""However ``sextant test`` is ended, in whichever mode, it leaves no process, mount, network link or file."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from sextant._shared.foundation.children.reaper import parents
from tests.support.cables import needs_namespaces
from tests.support.clusters import until

pytestmark = [pytest.mark.long, pytest.mark.root, needs_namespaces, pytest.mark.timeout(400)]

POD = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: mine}]}}"
PROGRAM = "trap '' INT TERM; setsid sleep 900 & touch started; wait"
SUITE = """
import asyncio, contextlib, os, pathlib, signal, subprocess, sys, tempfile

async def main(stack):
    if sys.argv[1] == "envtest":
        from sextant._tools.testkit.kube_apiserver import Commands, started
        commands = Commands([os.environ["TEST_ASSET_KUBE_APISERVER"]], [os.environ["TEST_ASSET_ETCD"]])
        await stack.enter_async_context(started(commands, pathlib.Path(tempfile.mkdtemp())))
    elif sys.argv[1] == "plain":  # as the pytest fixture does
        from sextant._tools.simulation.cluster import Cluster, ClusterOptions
        await stack.enter_async_context(Cluster(ClusterOptions.api_only()))
    while sys.argv[1] in ("local", "explore") and not os.path.exists("started"):
        await asyncio.sleep(0.1)
    subprocess.Popen(["sleep", "900"], start_new_session=True)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    pathlib.Path("pid").write_text(str(os.getpid()))
    await asyncio.sleep(900)

asyncio.run(main(contextlib.AsyncExitStack()))
"""
LOCAL = ["--local=mine=sh program.sh", "-f", "pod.yaml"]
MODES = {
    "plain": [],
    "envtest": ["--envtest"],
    "api-only": ["--api-only"],
    "local": LOCAL,
    "explore": ["--explore", "--jobs=1", "--controller=sextant get pods; sleep 900", *LOCAL],
}


@pytest.fixture
def machine():
    """The process ID of the holder of a network and a mount namespace, which no other test changes."""
    command = ["unshare", "--net", "--mount", "sh", "-ec", "ip link set lo up; mount --make-rshared /; echo; read _"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        yield holder.pid


def mounts_and_links(pid):
    links = [line.split()[0] for line in Path(f"/proc/{pid}/net/dev").read_text("utf-8").splitlines()]
    return {*Path(f"/proc/{pid}/mounts").read_text("utf-8").splitlines(), *links}


def networks():
    """Return the network namespace of every live process."""
    found = {}
    for pid in parents():
        with suppress(OSError):
            found[pid] = Path(f"/proc/{pid}/ns/net").readlink()
    return found


def descendants(pid):
    table, found = parents(), [pid]
    for ancestor in found:
        found.extend(child for child, parent in table.items() if parent == ancestor)
    return found


@pytest.mark.parametrize(("end", "code"), [("ctrl-c", 130), ("kill-sextant", -9), ("kill-suite", 137)])
@pytest.mark.parametrize("mode", MODES)
def test_nothing_is_left(mode, end, code, machine, tmp_path):
    (tmp_path / "pod.yaml").write_text(POD)
    (tmp_path / "program.sh").write_text(PROGRAM)
    (noted := tmp_path / "pid").touch()
    (scratch := tmp_path / "scratch").mkdir()
    before = mounts_and_links(machine)
    enter = ["nsenter", f"--target={machine}", "--net", "--mount", "setsid", "--ctty", "env", f"--chdir={tmp_path}"]
    sextant = [*enter, f"HOME={scratch}", f"TMPDIR={scratch}", sys.executable, "-m", "sextant"]
    command = [*sextant, "test", *MODES[mode], "--", sys.executable, "-c", SUITE, mode]
    master, slave = os.openpty()
    with os.fdopen(master, "wb", 0) as keyboard, os.fdopen(slave), subprocess.Popen(command, stdin=slave) as process:
        try:
            until(lambda: noted.read_text() or process.poll() is not None, 200, "the suite runs")
            suite, family = int(noted.read_text()), descendants(process.pid)
            if end == "ctrl-c":
                keyboard.write(b"\x03")
            else:
                os.kill(suite if end == "kill-suite" else process.pid, signal.SIGKILL)
            assert process.wait(100) == (2 if (mode, end) == ("explore", "kill-suite") else code)
        finally:
            process.kill()

    def survivors():
        live = networks()
        return {pid for pid, network in live.items() if pid in family or network == live[machine]} - {machine}

    until(lambda: not survivors(), 60, "no process is left")
    assert list(scratch.rglob("*")) == []
    assert mounts_and_links(machine) <= before

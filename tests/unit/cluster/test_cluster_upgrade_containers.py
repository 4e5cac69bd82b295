"""An upgrade is refused if the container would end with the supervisor, and only then."""

import shlex
import subprocess
import sys

import pytest

pytestmark = pytest.mark.ci

CONTAINER = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
SUPERVISOR = """
import os, pathlib, sys, time
from sextant._cluster.layout import Layout
from sextant._cluster.upgrade.launchers import launcher_of
from sextant._cluster.upgrade.procedure import _require_lasting_container
from sextant._shared.foundation.errors import SextantError
time.sleep(0.2)  # the script reaches its next command
pid = int(sys.argv[1]) if sys.argv[1:] else os.getpid()
try:
    _require_lasting_container(pid, force=False)
    print(type(launcher_of(Layout(pathlib.Path()), pid)).__name__, flush=True)
except SextantError as error:
    print(error, flush=True)
"""
INIT = "import subprocess, sys; subprocess.run(sys.argv[1:], process_group=0)"


def under(name, *command):
    """Return the command line of a process that is called ``name`` and waits for ``command``."""
    return ["bash", "-c", f'exec -a {name} "$@"', "bash", sys.executable, "-c", INIT, *command]


UP = [sys.executable, "-c", SUPERVISOR]


def script(text):
    return ["sh", "-c", text.replace("UP", shlex.join(UP))]


WAITED_FOR = "sh -c 'echo $$ >pid; exec sleep 60'; exit"
ENDING = {
    "first process": UP,
    "init": under("/sbin/docker-init", *UP),
    "script": script("UP; exit"),
    "script under an init": under("tini", *script("UP; exit")),
    "script with a helper": script("sleep 60 & UP; exit"),
    "script that waits": script("UP & wait"),
    "pipeline": script("UP | cat"),
    "script that has adopted a daemon": script("(sleep 0.1; setsid -f sleep 60) & UP; exit"),
    "caller under an earlier job": script(
        "(until [ -s pid ]; do sleep 0.1; done; UP $(cat pid); exit) & " + WAITED_FOR
    ),
    # This container would last, but its processes are related as in the previous one.
    "orphan of the caller's script": script("( (sleep 60 & echo $!) | (read pid; UP $pid) ); exit"),
}
LASTING = {
    "script that goes on": script("UP & sleep 60; exit"),
    "script that became another program": script("UP & exec sleep 60"),
    "orphan of an init": under("tini", *script("(UP &); sleep 60")),
    "detached": script("sleep 60 & setsid -f UP; wait"),
    "shell with job control": ["bash", "-c", f"set -m; {shlex.join(UP)}; exit"],
    "service manager": under("supervisord", *UP),
    "script under a server": under("sshd", *script("UP; exit")),
}


@pytest.mark.parametrize("case", [*ENDING, *LASTING])
@pytest.mark.long(but_every=5)
def test_only_a_container_that_ends_with_the_supervisor_is_refused(case, monkeypatch, tmp_path):
    if subprocess.run([*CONTAINER, "true"], check=False).returncode:
        pytest.skip("PID namespaces cannot be made here")
    monkeypatch.setenv("PYTHONEXECUTABLE", sys.executable)
    monkeypatch.chdir(tmp_path)
    command = [*CONTAINER, *(ENDING | LASTING)[case]]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as container:
        answer = container.stdout.readline()
        container.kill()
    assert ("replace the container" if case in ENDING else "Detached") in answer

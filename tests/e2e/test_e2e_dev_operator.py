"""The project of ``sextant init --operator`` on a real node: its Dockerfile, file sync and debugger."""

import json
import subprocess
import sys

import pytest

from sextant._tools.dev.debugging.images import DEBUGPY
from sextant._tools.dev.scaffold.files import create_operator_project
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import Cluster, Kubectl, Lines, needs_kubectl, needs_node, network_namespace, until
from tests.support.wheels import PIP_PYTHON

pytestmark = [*needs_node, *needs_kubectl, needs_buildah, pytest.mark.long, pytest.mark.timeout(900)]

BASE = """\
host: {programs: [busybox], python: [pip, google-re2]}  # which brings libstdc++, as the real image has
files: [{from: wheels, to: /wheels}]
env: {PIP_NO_INDEX: 1, PIP_FIND_LINKS: /wheels}
"""
EDITOR = """
import json, socket, sys, time

attach, file, line = json.loads(sys.argv[1]), sys.argv[2], int(sys.argv[3])
stream = socket.create_connection(("127.0.0.1", attach["connect"]["port"])).makefile("rwb")

def send(command, **arguments):
    body = json.dumps({"seq": 1, "type": "request", "command": command, "arguments": arguments}).encode()
    stream.write(b"Content-Length: %d\\r\\n\\r\\n%s" % (len(body), body))
    stream.flush()

def receive(name):
    while True:
        length = int(stream.readline().split()[1])
        stream.readline()
        message = json.loads(stream.read(length))
        if name in (message.get("event"), message.get("command")):
            return message.get("body")

send("initialize", adapterID="debugpy")
send("attach", **attach)
receive("initialized")
send("setBreakpoints", source={"path": file}, breakpoints=[{"line": line}])
print("verified:", receive("setBreakpoints")["breakpoints"][0]["verified"], flush=True)
send("configurationDone")
receive("attach")
print("attached", flush=True)
receive("stopped")
time.sleep(20)  # longer than a Lease lasts
send("disconnect")
receive("disconnect")
"""


@pytest.fixture
def cluster(tmp_path):
    with network_namespace() as prefix:
        found = Cluster(tmp_path, prefix)
        try:
            found.start("--only", "node", "--port", "6443")
            yield found
        finally:
            found.stop()


def test_it_is_built_from_its_lock_file_synced_and_debugged(cluster, tmp_path):
    project, base, kubectl = tmp_path / "greeter", tmp_path / "base", Kubectl(cluster, "default")
    create_operator_project(project)
    download = ["download", "-q", "--no-deps", "-d", base / "wheels", "-r", "requirements.txt"]
    subprocess.run([PIP_PYTHON, "-m", "pip", *download], cwd=project, check=True)
    download = ["download", "-q", "--no-deps", "-d", base / "wheels", "--only-binary=:all:", "--platform=any", DEBUGPY]
    subprocess.run([PIP_PYTHON, "-m", "pip", *download], check=True)
    (base / "image.yaml").write_text(BASE)
    stand_in = (project / "Dockerfile").read_text().split()[1]
    assert cluster.sextant("image build", "--load", "-t", stand_in, str(base), timeout=200).code == 0
    command = [
        sys.executable,
        "-m",
        "sextant",
        "dev",
        str(project),
        "--no-install",
        "--data-dir",
        str(cluster.data_dir),
    ]
    offline = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(base / "wheels")}
    source = project / "app.py"

    def says(message):
        until(lambda: kubectl("get greeting world -o jsonpath={.status.message}").out == message, 90, what=err.seen)

    def pods():
        found = kubectl.get("pods")["items"]
        return {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["restartCount"] for pod in found}

    with cluster.running(command) as process:
        err = Lines(process, process.stderr)
        until(lambda: "watching for changes" in "".join(err.seen), 300, what=err.seen)
        assert "failed" not in "".join(err.seen), "".join(err.seen)
        says("Hello, world!")
        before = pods()
        source.write_text(source.read_text().replace("Hello,", "Welcome,"))
        says("Welcome, world!")
        assert (pods(), len(before)) == (before, 2)

    with cluster.running([*command, "--debug"], offline) as process:
        err = Lines(process, process.stderr)
        attach = until(lambda: next((line for line in err.seen if line[0] == "{"), ""), 300, what=err.seen)
        assert json.loads(attach)["pathMappings"] == [{"localRoot": str(project), "remoteRoot": "/app"}]
        until(lambda: len(kubectl.get("pods")["items"]) == 1)
        before = pods()
        line = next(number for number, text in enumerate(source.read_text().split("\n"), 1) if "Welcome" in text)
        with cluster.running([sys.executable, "-c", EDITOR, attach, str(source), str(line)]) as editor:
            assert [editor.stdout.readline() for _ in range(2)] == ["verified: True\n", "attached\n"]
            kubectl.ok("patch greeting world --type=merge -p", '{"spec": {"who": "debugger"}}')
            assert editor.wait(90) == 0, editor.stderr.read()
        says("Welcome, debugger!")
        assert pods() == before
        assert "leader election lost" not in kubectl.ok("logs deploy/greeter")

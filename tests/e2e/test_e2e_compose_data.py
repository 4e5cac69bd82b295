"""What containers write outside named volumes, on a real node with and without root."""

import contextlib
import json
import signal
import sqlite3

import pytest

from sextant._cluster.layout import Layout
from sextant._systems.containers.runtime.image.snapshots import KEPT_PREFIX, read_snapshots
from tests.e2e.test_e2e_compose_meaning import Folder, cluster  # noqa: F401 - a fixture
from tests.e2e.test_e2e_compose_verbs import Compose, service
from tests.e2e.test_e2e_dev_compose import FLAGS
from tests.e2e.test_e2e_rootless import machine  # noqa: F401 - a fixture
from tests.support.clusters import Kubectl, Lines, needs_node, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-data"), pytest.mark.timeout(900)]

NOTES = """\
import http.server, sqlite3
db = sqlite3.connect("db.sqlite3", isolation_level=None)
db.executescript("pragma journal_mode=wal; create table if not exists notes (text)")
class Notes(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/add/"):
            db.execute("insert into notes values (?)", [self.path[5:]])
            with open(self.path[5:] + ".pdf", "w") as upload:
                upload.write("uploaded")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(("v1 " + "".join(text for text, in db.execute("select * from notes"))).encode())
http.server.HTTPServer(("", 5091), Notes).serve_forever()
"""


def kept_layers(cluster):  # noqa: F811
    snapshots = read_snapshots(Layout(cluster.data_dir).runtime / "snapshots", "active")
    return [key for key in snapshots if key.startswith(KEPT_PREFIX)]


def test_a_container_keeps_its_files_until_it_is_recreated(cluster):  # noqa: F811
    compose = Compose(cluster, cluster.root / "kept")
    script = "printf x >>/runs; printf x >>/v/runs; [ -e /crashed ] || { touch /crashed; exit 1; }; exec sleep inf"
    compose.define(web=service(script, restart="always", volumes=["/v"]))
    earlier = set(cluster.data_dir.glob("**/runs"))

    def has_run(in_layer, in_volume):
        look = compose.command("exec web grep -h x /runs /v/runs")
        until(lambda: cluster.run(look, timeout=240).lines == ["x" * in_layer, "x" * in_volume], 90)

    compose("up -d")
    has_run(2, 2)
    compose("restart")
    has_run(3, 3)
    compose("stop")
    cluster.stop()
    cluster.start(*FLAGS)
    compose("up -d")
    has_run(4, 4)
    compose("up -d --force-recreate")
    has_run(2, 6)
    compose("down")
    compose("up -d")
    has_run(2, 2)
    compose("down -v")
    until(lambda: not kept_layers(cluster), 60)
    until(lambda: [file.read_text() for file in set(cluster.data_dir.glob("**/runs")) - earlier] == ["x" * 6], 60)


def test_an_applications_rows_and_synced_edits_outlast_its_containers(cluster):  # noqa: F811
    project = Folder(cluster, "notes", {"main.py": NOTES, "requirements.txt": ""})
    flags, url = ("--no-instrument", "--port", "5091:5091"), "http://localhost:5091"

    def answers(text):
        until(lambda: cluster.run(["curl", "-sm5", "--noproxy", "*", url]).out == text, 120)

    def in_folder():
        with contextlib.closing(sqlite3.connect(f"file:{project.folder}/db.sqlite3?immutable=1", uri=True)) as db:
            return "".join(text for (text,) in db.execute("select * from notes"))

    with cluster.running([*project.command, *flags]) as dev:
        output = Lines(dev)
        until(lambda: any(url in line for line in output.seen), 240)
        project.ask(f"{url}/add/a")
        until(lambda: (project.folder / "db.sqlite3").exists() and in_folder() == "a", 120)
        project.ask(f"{url}/add/b")
        (project.folder / "main.py").write_text(NOTES.replace("v1", "v2"))
        answers("v2 ab")
        project.ask(f"{url}/add/c")
        dev.send_signal(signal.SIGINT)
        dev.wait(120)
    assert in_folder() == "abc"
    project.ask(f"{url}/add/d")
    project.sextant("compose", "restart")
    answers("v2 abcd")
    (project.folder / "main.py").write_text("raise SystemExit(3)")
    assert "rolled back" in project.dev("--once", *flags).err
    answers("v2 abcd")
    project.ask(f"{url}/add/e")
    (project.folder / "main.py").write_text(NOTES.replace("v1", "v3"))
    project.once(*flags)
    assert project.ask(f"{url}/add/f") == "v3 abcdef"
    project.sextant("compose", "down")
    assert in_folder() == "abcdef"
    assert [file.read_text() for file in project.folder.glob("*.pdf")] == ["uploaded"] * 6
    assert not list(project.folder.glob("*.from-container"))


def test_a_job_begins_with_the_files_of_its_last_run(cluster):  # noqa: F811
    compose = Compose(cluster, cluster.root / "rerun")
    script = "printf x >>/runs; printf x >>/v/runs; echo runs=$$(cat /runs),$$(cat /v/runs)."
    compose.define(job=service(script, volumes=["/v"], deploy={"mode": "replicated-job", "replicas": 2}))
    for line, runs in (("up -d", "x"), ("start", "xx"), ("up -d", "xxx"), ("up -d --force-recreate", "x")):
        compose(line)
        until(lambda: compose.states() == {"job": "exited", "job-2": "exited"}, 90)
        in_volume = "xxxx" if "recreate" in line else runs  # inherited, as in Docker
        assert compose("logs").out.count(f"runs={runs},{in_volume}.") == 2
    assert "runs=x,x." in compose("run --rm job").out
    compose("down")
    until(lambda: not kept_layers(cluster), 60)


def test_last_writes_and_edits_outlast_pods_that_end_unannounced(cluster):  # noqa: F811
    farewell = "import signal\nsignal.signal(15, lambda *_: exit(open(os.uname()[1] + '.csv', 'w').close()))\n"
    server = "import http.server as h\nh.HTTPServer(('', 5092), h.SimpleHTTPRequestHandler).serve_forever()\n"
    files = {"main.py": f"import os\n{farewell}{server}", "requirements.txt": "", "page.html": "v1"}
    project = Folder(cluster, "last", files)
    flags, url = ("--no-instrument", "--port", "5092:5092"), "http://localhost:5092"

    def answers(text):
        until(lambda: cluster.run(["curl", "-sm5", "--noproxy", "*", f"{url}/page.html"]).out == text, 120)

    def farewells():
        return len(list(project.folder.glob("*.csv")))

    def syncs():
        return sum(line.startswith("synced") for line in progress.seen)

    kubectl = Kubectl(cluster, "default")
    project.once(*flags)
    (project.folder / "page.html").write_text("v2")
    project.once(*flags)
    assert farewells() == 1
    with cluster.running([*project.command, *flags, "--build-on-exit"]) as dev:
        progress = Lines(dev, dev.stderr)
        until(lambda: any("watching for" in line for line in progress.seen) and farewells() >= 2, 240)
        kubectl.ok("delete pod -l app.kubernetes.io/name=last")
        until(lambda: farewells() >= 3, 120)
        (project.folder / "page.html").write_text("v3")  # rebuilt, if the deletion has cut a sync short
        answers("v3")
        earlier = syncs()
        (project.folder / "page.html").write_text("v4")
        answers("v4")
        until(lambda: syncs() > earlier, 120)
        dev.send_signal(signal.SIGINT)
        assert dev.wait(240) == 130
    kubectl.ok("delete replicaset -l app.kubernetes.io/name=last --cascade=foreground")  # so no pod inherits the edit
    answers("v4")
    project.sextant("compose", "down")


def test_files_outlast_disk_pressure_and_deletions_that_nothing_watches(cluster):  # noqa: F811
    project = Folder(cluster, "unwatched", {"main.py": NOTES, "requirements.txt": ""})
    compose = Compose(cluster, cluster.root / "evicted")
    kubectl, url = Kubectl(cluster, "default"), "http://localhost:5091"

    def answers(text):
        until(lambda: cluster.run(["curl", "-sm5", "--noproxy", "*", url]).out == text, 120)

    def restart(kubelet_settings):
        cluster.stop()
        (cluster.data_dir / "kubelet.yaml").write_text(kubelet_settings)
        cluster.start(*FLAGS)

    def evicted():
        pods = json.loads(project.sextant("get", "pods", "-A", "-o", "json").out)["items"]
        return {pod["spec"]["containers"][0]["name"] for pod in pods if pod["status"].get("reason") == "Evicted"}

    project.once("--no-instrument", "--port", "5091:5091")
    project.ask(f"{url}/add/a")
    kubectl.ok("delete pod -l app.kubernetes.io/name=unwatched")
    answers("v1 a")
    project.ask(f"{url}/add/b")
    compose.define(web=service(restart="always"))
    compose.dev()
    compose("exec web touch /written")
    try:
        restart("evictionHard: {imagefs.available: 1Pi}")
        until(lambda: evicted() >= {"web", "unwatched"}, 120)
    finally:
        restart("{}")
    answers("v1 ab")
    until(lambda: cluster.run(compose.command("exec web ls /written"), timeout=240).code == 0, 120)
    compose("down")
    project.ask(f"{url}/add/c")
    kubectl.ok("delete deployment unwatched --cascade=foreground")
    restart("{}")
    assert not (project.folder / "db.sqlite3").exists()
    project.once("--no-instrument", "--port", "5091:5091")
    answers("v1 abc")
    assert project.dev("--delete").code == 0
    assert sorted(file.name for file in project.folder.glob("*.pdf*")) == ["a.pdf", "b.pdf", "c.pdf"]
    until(lambda: not kept_layers(cluster), 60)


def test_down_fails_while_a_node_that_may_have_files_is_not_ready(cluster):  # noqa: F811
    project = Folder(cluster, "stranded", {"main.py": NOTES, "requirements.txt": ""})
    compose, kubectl = Compose(cluster, cluster.root / "unaffected"), Kubectl(cluster, "default")
    project.once("--no-instrument", "--port", "5091:5091")
    compose.define(web=service())
    compose("up -d")
    status = {"nodeInfo": {"containerRuntimeVersion": "sextant://1"}}
    node = cluster.root / "node.json"
    node.write_text(json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "far"}, "status": status}))
    kubectl.ok(f"create -f {node}")
    try:
        assert "warning" not in compose("down").err
        for _ in range(2):
            assert "the node far is not ready" in project.sextant("compose", "down", code=1).err
    finally:
        kubectl.ok("delete node far")
    project.sextant("compose", "down")

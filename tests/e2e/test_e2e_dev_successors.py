"""The next container starts with what was copied from the last."""

import signal

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder
from tests.e2e.test_e2e_dev_written_files import FLAGS, URL, cluster  # noqa: F401 - a fixture
from tests.support.clusters import Lines, needs_node, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]

APP = """\
import http.server, os, pathlib, sqlite3
db = sqlite3.connect("notes.db", isolation_level=None)
db.executescript("pragma journal_mode=wal; create table if not exists notes (text)")
key = pathlib.Path("keys/signing.pem")
def write(name, text):
    os.makedirs(os.path.dirname(name), exist_ok=True)
    pathlib.Path(name).write_text(text)
class Notes(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        verb, _, word = self.path[1:].partition("/")
        if verb == "add":
            db.execute("insert into notes values (?)", [word])
            write(f"uploads/{word * 251}.pdf", word)
        if verb == "upload":
            write("keys/public.txt", "public")
            write("uploads/homework.py", "def (")
        answer = "v1 " + "".join(text for text, in db.execute("select * from notes"))
        if verb == "key":
            if not key.exists():
                write(key, "-----BEGIN PRIVATE KEY-----" + os.urandom(8).hex())
                key.chmod(0o600)
            answer = f"{key.read_text()}, others may {key.stat().st_mode & 0o7}, {os.listdir('uploads')}"
        self.send_response(200)
        self.end_headers()
        self.wfile.write(answer.encode())
http.server.HTTPServer(("", 5091), Notes).serve_forever()
"""
CRASH = "db.execute('drop table notes'); raise SystemExit(3)\n"
FAREWELL = """\
import http.server, pathlib, signal, sys
def leave(*_):
    pathlib.Path("v1.csv").write_text("x" * SIZE)
    sys.exit()
signal.signal(signal.SIGTERM, leave)
http.server.HTTPServer(("", 5091), http.server.SimpleHTTPRequestHandler).serve_forever()
"""


def test_rows_keys_and_uploads_reach_each_next_container(cluster):  # noqa: F811
    cluster.start("--only", "node")
    project = Folder(cluster, "notes", {"app.py": APP, "requirements.txt": ""})
    first = project.dev("--once", "--no-instrument")
    assert (first.code, "listens on port 5091" in first.err) == (0, True), first.err
    url = first.lines[-1]
    assert project.ask(f"{url}/add/a") == "v1 a"
    project.write({".sextant-files.yaml": "data: [keys, uploads]"})
    key = project.ask(f"{url}/key")
    assert "others may 0" in key
    execute = [*project.command[:3], "exec", "-i", "deploy/notes", "--", "python3", "-c", "open(0).read()"]
    without_input = cluster.run(["sh", "-c", '"$@" <&-', "sh", *execute], env={"SEXTANT_COPY_BACK": "none"})
    assert without_input.code == 0, without_input.err

    project.edit("app.py", "v1", "v2")
    with cluster.running([*project.command, "--no-instrument"]) as dev:
        progress = Lines(dev, dev.stderr)
        until(lambda: any("watching for" in line or line.startswith("error") for line in progress.seen), 240)
        assert (project.ask(url), project.ask(f"{url}/key")) == ("v2 a", key), progress.seen
        assert project.ask(f"{url}/upload") == "v2 a"
        until((project.folder / "uploads/homework.py").exists, 120)
        project.edit("app.py", "v2", "v3")
        until(lambda: project.ask(url) == "v3 a", 120)
        dev.send_signal(signal.SIGINT)
        dev.wait(120)
    assert sum(line.startswith("deploying") for line in progress.seen) == 1, progress.seen
    assert not list(project.folder.rglob("*.from-container"))

    project.edit("app.py", "class Notes", CRASH + "class Notes")
    assert "rolled back" in project.dev("--once", "--no-instrument").err
    until(lambda: project.ask(url) == "v3 a", 120)
    project.edit("app.py", CRASH, "")
    mended = project.dev("--once", "--no-instrument")
    assert (mended.code, project.ask(url)) == (0, "v3 a"), mended.err


def test_data_that_builds_ignore_reaches_each_next_container(cluster):  # noqa: F811
    cluster.start("--only", "node")
    files = {"app.py": APP, "requirements.txt": "", ".dockerignore": "*.db\nuploads\nkeys", "uploads/own.pdf": ""}
    project = Folder(cluster, "notes", files | {".sextant-files.yaml": "data: [keys]"})
    project.once(*FLAGS)
    project.ask(f"{URL}/add/a")
    key = project.ask(f"{URL}/key")
    project.edit("app.py", "v1", "v2")
    project.once(*FLAGS)
    assert (project.ask(f"{URL}/key"), project.ask(f"{URL}/add/b")) == (key, "v2 ab")
    assert project.dev("--delete").code == 0
    project.once(*FLAGS)
    assert project.ask(URL) == "v2 ab"
    assert not list(project.folder.rglob("*.from-container"))


@pytest.mark.parametrize(("size", "rollouts"), [(3, 1), (9_000_000, 2)])
def test_a_file_of_the_last_moment_reaches_the_successor(cluster, size, rollouts):  # noqa: F811
    cluster.start("--only", "node")
    project = Folder(cluster, "notes", {"app.py": FAREWELL.replace("SIZE", str(size)), "requirements.txt": ""})
    project.once(*FLAGS)
    project.edit("app.py", "v1", "v2")
    replaced = project.dev("--once", *FLAGS)
    assert (replaced.code, len(project.ask(f"{URL}/v1.csv"))) == (0, size), replaced.err
    assert replaced.err.count("deploying") == rollouts


def test_an_ignored_file_of_the_last_moment_reaches_a_watched_successor(cluster):  # noqa: F811
    cluster.start("--only", "node")
    files = {"app.py": FAREWELL.replace("SIZE", "3"), "requirements.txt": "", ".dockerignore": "*.csv"}
    project = Folder(cluster, "notes", files)
    project.once(*FLAGS)
    project.edit("app.py", "v1", "v2")
    with cluster.running([*project.command, *FLAGS]):
        until((project.folder / "v1.csv").exists, 240)
        until(lambda: project.ask(f"{URL}/v1.csv") == "xxx", 30)

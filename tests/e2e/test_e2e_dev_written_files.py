"""No file that a real container has written into its sources is lost with it, whichever release has deployed it."""

import contextlib
import signal
import sqlite3
from pathlib import Path

import pytest

from tests.e2e.test_e2e_compose_data import NOTES
from tests.e2e.test_e2e_compose_meaning import Folder
from tests.support import written_files
from tests.support.clusters import Cluster, Lines, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.ci, pytest.mark.timeout(900)]

FLAGS = ("--no-instrument", "--port", "5091:5091")
URL = "http://localhost:5091"
ELSEWHERE = """\
{apiVersion: v1, kind: Namespace, metadata: {name: other}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes, namespace: other}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec: {containers: [{name: notes, image: notes}]}
"""
FILES = {
    "main.py": NOTES,
    "requirements.txt": "",
    "written_files.py": Path(written_files.__file__).read_text(),
    ".sextant-files.yaml": written_files.DECLARATIONS,
}


@pytest.fixture
def cluster(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        yield cluster
        cluster.stop()


def run_unnoticed(project, *arguments, namespace="default"):
    """Run Python in the container. As with the application's own writes, nothing is copied when it ends."""
    command = [*project.command[:3], "exec", "-n", namespace, "deploy/notes", "--", "python3", *arguments]
    done = project.cluster.run(command, env={"SEXTANT_COPY_BACK": "none"})
    assert done.code == 0, done.err


def write_any_files(project, seed):
    run_unnoticed(project, "written_files.py", str(seed), "200")
    return written_files.generate(seed, 200)


def test_any_file_outlasts_its_container_unless_the_user_gives_it_up(cluster):
    cluster.start("--only", "node")
    project = Folder(cluster, "notes", FILES)
    project.once(*FLAGS)
    files = write_any_files(project, seed=1)
    project.edit("main.py", "v1", "v2")
    replaced = project.dev("--once", *FLAGS)
    assert f"set aside in {project.folder}/.sextant-set-aside/v1-0001.tar" in replaced.err
    project.ask(f"{URL}/add/a")
    assert until(lambda: project.ask(URL), 120) == "v2 a", replaced.err
    assert written_files.lost(project.folder, files) == []

    archived = written_files.set_aside(project.folder)
    run_unnoticed(project, "-c", "import os; os.open('closed', os.O_CREAT, 0); os.open('.last', os.O_CREAT, 0o600)")
    refused = project.dev("--delete")
    assert (refused.code, "closed" in refused.err, "SEXTANT_COPY_BACK=partial" in refused.err) == (1, True, True)
    until(lambda: project.ask(URL) == "v2 a", 120)
    project.ask(f"{URL}/add/b")
    assert project.dev("--delete", env={"SEXTANT_COPY_BACK": "partial"}).code == 0
    assert (project.get("deployments"), (project.folder / "b.pdf").read_text()) == ([], "uploaded")
    assert written_files.set_aside(project.folder) == [*archived, (".last", ("file", b"", 0o600))]


@pytest.mark.long
def test_a_container_in_another_namespace_keeps_its_files_too(cluster):
    cluster.start("--only", "node")
    project = Folder(cluster, "notes", FILES | {"k8s/notes.yaml": ELSEWHERE})
    with cluster.running([*project.command, "--no-instrument", "--yes"]) as dev:
        progress = Lines(dev, dev.stderr)
        until(lambda: any("watching for" in line or line.startswith("error") for line in progress.seen), 240)
        dev.send_signal(signal.SIGINT)
        dev.wait(120)
    run_unnoticed(project, "written_files.py", "3", "60", namespace="other")
    deleted = project.dev("--delete")
    assert (deleted.code, written_files.lost(project.folder, written_files.generate(3, 60))) == (0, []), deleted.err


def deployed_by(release, cluster):
    """Return a project that a release has deployed before an upgrade. Of its rows, the image has only the first."""
    old = Cluster(cluster.root, [*cluster.prefix, "env", f"PYTHONPATH={release}/src"])
    old.start("--only", "node")
    project = Folder(old, "notes", FILES)
    with contextlib.closing(sqlite3.connect(project.folder / "db.sqlite3")) as database:
        database.executescript("create table notes (text); insert into notes values ('a')")
    project.once(*FLAGS)
    assert project.ask(f"{URL}/add/b") == "v1 ab"
    upgraded = cluster.sextant("upgrade", timeout=400)
    assert upgraded.code == 0, upgraded.err
    project.cluster = cluster
    return project


def test_any_file_outlasts_a_container_of_the_last_release(cluster, last_release):
    project = deployed_by(last_release, cluster)
    files = write_any_files(project, seed=2)
    replaced = project.dev("--once", *FLAGS)
    assert replaced.code == 0, replaced.err
    assert until(lambda: project.ask(URL), 120) == "v1 ab"
    assert written_files.lost(project.folder, files) == []
    assert project.dev("--delete").code == 0  # only this waits for what the runtime salvages of that container
    assert {name for name, _ in written_files.set_aside(project.folder)} <= files.keys()

"""What containers without file sync write into their sources is set aside, however they end."""

import shutil
import signal

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder, without_root
from tests.e2e.test_e2e_dev_written_files import ELSEWHERE, FILES, cluster, run_unnoticed  # noqa: F401
from tests.e2e.test_e2e_rootless import machine  # noqa: F401 - a fixture
from tests.support import written_files
from tests.support.clusters import Cluster, Lines, needs_node, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]

SERVER = ELSEWHERE.replace("{containers:", "{terminationGracePeriodSeconds: 1, containers:")
JOB = """\
apiVersion: batch/v1
kind: Job
metadata: {name: report}
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers: [{name: first, image: notes, command: [python3, -c, "open('init.py', 'w').write('init')"]}]
      containers:
        - {name: report, image: notes, command: [python3, -c, "open('report.csv', 'w').write('job')"]}
        - {name: idle, image: notes, command: [python3, -c, "import written_files"]}
"""


def test_files_of_jobs_and_of_pods_deleted_by_hand_are_set_aside(cluster):  # noqa: F811
    cluster.start("--only", "node")
    project = Folder(cluster, "notes", FILES | {"k8s/notes.yaml": SERVER, "k8s/job.yaml": JOB})
    own = {path.name for path in project.folder.iterdir()}
    deployed = project.dev("--once", "--no-instrument", "--yes")
    assert deployed.code == 0, deployed.err
    run_unnoticed(project, "written_files.py", "4", "100", namespace="other")
    project.sextant("delete", "pods", "--all", "-n", "other")
    until(lambda: any(cluster.root.glob("*/runtime/salvage-v1/*/*/files")), 120)  # a pod may go before its containers
    again = project.dev("--once", "--no-instrument", "--yes")
    assert (again.code, written_files.lost(project.folder, written_files.generate(4, 100))) == (0, []), again.err

    shutil.rmtree(project.folder / ".sextant-set-aside")
    requests = list(cluster.root.glob("*/runtime/salvage-v1/*"))
    assert len(requests) == 4
    for request in requests:  # as if an earlier release had deployed the pods
        shutil.rmtree(request)
    deleted = project.dev("--delete", "--strict")
    archived = {name: file.content for name, file in written_files.set_aside(project.folder) if "sqlite" not in name}
    assert (deleted.code, archived) == (0, {"init.py": b"init", "report.csv": b"job"}), deleted.err
    assert {path.name for path in project.folder.iterdir()} == {*own, ".sextant-set-aside"}


@pytest.fixture(params=["privileged", without_root])
def either_cluster(request):
    if request.param == "privileged":
        yield request.getfixturevalue("cluster")
    else:
        rootless = Cluster(*request.getfixturevalue("machine"))
        yield rootless
        rootless.stop()


def test_files_outlast_a_rebuild_without_sync_and_an_eviction(either_cluster):
    either_cluster.start("--only", "node")
    server = SERVER.replace("image: notes", "image: notes, resources: {limits: {ephemeral-storage: 8Mi}}")
    project = Folder(either_cluster, "notes", FILES | {"k8s/notes.yaml": server})

    def archived():
        return dict(written_files.set_aside(project.folder))

    with either_cluster.running([*project.command, "--no-sync", "--no-instrument", "--yes"]) as dev:
        progress = Lines(dev, dev.stderr)
        until(lambda: any("watching for" in line or line.startswith("error") for line in progress.seen), 240)
        run_unnoticed(project, "written_files.py", "6", "100", namespace="other")
        project.edit("main.py", "v1", "v2")
        until(lambda: any(line.startswith(("set aside", "warning: files")) for line in progress.seen), 120)
        assert written_files.lost(project.folder, written_files.generate(6, 100)) == [], progress.seen
        assert any(name.startswith(".git/") for name in archived())
        dev.send_signal(signal.SIGINT)
        dev.wait(120)
    run_unnoticed(project, "-c", "open('film', 'w').write('x' * 9_000_000)", namespace="other")
    until(lambda: "Evicted" in project.sextant("get", "pods", "-n", "other", "-o", "json").out, 180)
    deleted = project.dev("--delete")
    assert (deleted.code, len(archived()["film"].content)) == (0, 9_000_000), deleted.err


def test_files_that_no_runtime_of_this_machine_salvages_are_fetched_or_keep_their_pod(cluster):  # noqa: F811
    cluster.start("--only", "node")
    (cluster.data_dir / "runtime/salvage-v1").rmdir()  # so dev reaches the node as it does another machine's
    project = Folder(cluster, "notes", FILES | {"k8s/notes.yaml": SERVER, "k8s/job.yaml": JOB})
    assert project.dev("--once", "--no-instrument", "--yes").code == 0
    run_unnoticed(project, "written_files.py", "7", "100", namespace="other")
    project.edit("main.py", "v1", "v2")
    replaced = project.dev("--once", "--no-instrument", "--yes")
    files = written_files.generate(7, 100)
    assert (replaced.code, written_files.lost(project.folder, files)) == (0, []), replaced.err
    others = dict(written_files.set_aside(project.folder)).keys() - files.keys()
    assert others == {"init.py", "report.csv", "db.sqlite3", "db.sqlite3-wal"}, replaced.err
    assert "until it stops are saved only in volumes" in replaced.err

    run_unnoticed(project, "-c", "import os; os.open('closed', os.O_CREAT, 0)", namespace="other")
    refused = project.dev("--delete")
    assert (refused.code, "MiB: closed" in refused.err) == (1, True), refused.err
    run_unnoticed(project, "-c", "import os; os.unlink('closed')", namespace="other")
    assert project.dev("--delete").code == 0


def test_the_deployed_image_decides_what_is_fetched_whatever_has_become_of_its_folder(cluster):  # noqa: F811
    cluster.start("--only", "node")
    (cluster.data_dir / "runtime/salvage-v1").rmdir()
    project = Folder(cluster, "notes", FILES | {"k8s/notes.yaml": SERVER})
    dockerfile = project.folder / "Dockerfile"

    def deploy():
        done = project.dev("--once", "--no-instrument", "--yes")
        assert done.code == 0, done.err

    def forget_images():  # as if an earlier release had deployed them
        patch = '[{"op": "remove", "path": "/data/images.v1"}]'
        assert project.sextant("patch", "configmap", "sextant-dev.notes", "--type=json", "-p", patch).code == 0

    shutil.copy(shutil.which("busybox"), project.folder / "busybox")
    for name in ("recorded", "unrecorded"):
        deploy()
        run_unnoticed(project, "-c", f"open('{name}', 'w').write('upload')", namespace="other")
        if name == "unrecorded":
            forget_images()
        dockerfile.write_text('FROM scratch\nCOPY busybox /\nCMD ["/busybox", "sleep", "900"]\n')
        deploy()
        assert dict(written_files.set_aside(project.folder))[name].content == b"upload"
        dockerfile.unlink()
    forget_images()
    deleted = project.dev("--delete")
    assert (deleted.code, "warning" in deleted.err) == (0, False), deleted.err

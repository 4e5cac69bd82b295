"""What containers without file sync write into their sources is set aside, however they end."""

import shutil

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder
from tests.e2e.test_e2e_dev_written_files import ELSEWHERE, FILES, cluster, deployed_by, run_unnoticed  # noqa: F401
from tests.support import written_files
from tests.support.clusters import needs_node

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


def test_files_of_a_container_that_keeps_none_outlast_a_stop_of_the_cluster(cluster, release_tree):  # noqa: F811
    project = deployed_by(release_tree("fourth"), cluster)
    stopped = cluster.sextant("down")
    assert "will start again without their files: notes" in stopped.err
    assert "will set aside what notes wrote" in stopped.err
    cluster.start("--only", "node")
    deleted = project.dev("--delete")
    archived = dict(written_files.set_aside(project.folder))
    assert archived.keys() >= {"b.pdf", "db.sqlite3"}, deleted.err
    assert archived["b.pdf"].content == b"uploaded"

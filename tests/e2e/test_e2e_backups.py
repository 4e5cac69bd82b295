"""Backups of databases that are being written restore whole. ``SEXTANT_EFFORT`` is the number of rounds."""

import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.files.trees import remove_tree
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support import written_databases as databases
from tests.support.clusters import Cluster, needs_node, network_namespace, until
from tests.support.effort import scaled

pytestmark = [
    *needs_node,
    pytest.mark.long,
    pytest.mark.timeout(300 + scaled(120)),
    pytest.mark.skipif(
        not (databases.POSTGRES and databases.PYTHON.exists()), reason="Debian's postgresql or python3 is not installed"
    ),
]


def back_up_and_check(cluster: Cluster) -> None:
    archive = cluster.root / "backup.tar.gz"
    copy = cluster.root / "copy"
    transactions = until(lambda: databases.committed_to_postgres(cluster), 60, "PostgreSQL writes")
    rows = databases.committed_to_sqlite(cluster.data_dir)

    databases.sextant(cluster, "backup", "--yes", archive)
    databases.sextant(cluster, "restore", archive, "--data-dir", copy)

    databases.check_sqlite(copy, rows)
    saved = databases.check_postgres(copy, transactions)
    assert databases.committed_to_postgres(cluster) > saved
    assert databases.committed_to_sqlite(cluster.data_dir) > databases.committed_to_sqlite(copy)
    remove_tree(copy)


def run_rounds(cluster: Cluster, writers_node: str, *flags: str) -> None:
    try:
        cluster.start("--only", "node", "--node-name", "one", *flags)
        databases.start_writers(cluster, writers_node)
        for _ in range(scaled(1)):
            back_up_and_check(cluster)
    finally:
        cluster.stop()


@pytest.mark.ci
def test_databases_are_backed_up_as_root(tmp_path: Path) -> None:
    with network_namespace() as prefix:
        run_rounds(Cluster(tmp_path, prefix), "one")


def test_databases_are_backed_up_on_a_further_node(tmp_path: Path) -> None:
    with network_namespace() as prefix:
        run_rounds(Cluster(tmp_path, prefix), "one-2", "--nodes", "2")


@pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
def test_databases_are_backed_up_without_root(request: pytest.FixtureRequest) -> None:
    run_rounds(Cluster(*request.getfixturevalue("machine")), "one")


@pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
def test_a_backup_is_piped_into_a_restore_without_root(request: pytest.FixtureRequest) -> None:
    cluster = Cluster(*request.getfixturevalue("machine"))
    script = """
        cd "$1"; mkdir -p lost/store lost/node/volumes/pvc-1; printf rows >lost/node/volumes/pvc-1/table
        "$0" -m sextant backup - --data-dir lost | "$0" -m sextant restore - --data-dir rebuilt
    """
    done = cluster.run(["bash", "-eo", "pipefail", "-c", script, sys.executable, str(cluster.root)], timeout=200)
    assert done.code == 0, done.err
    assert (cluster.root / "rebuilt/node/volumes/pvc-1/table").read_text() == "rows"

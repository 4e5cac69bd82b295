"""The node leaves other mounts' data alone. Each case runs in a mount namespace of its own."""

import subprocess
import sys

import pytest

from tests.support.clusters import needs_node

pytestmark = [pytest.mark.slow, *needs_node]

NESTED = """
from sextant._systems.kubernetes.node.volumes.atomic_writer import PayloadFile, make_mount_point, write_payload

volume, claim = Path("volume").absolute(), Path("claim").absolute()
claim.mkdir()
(claim / "table").write_text("rows")
write_payload(volume, {"conf": PayloadFile(b"1", 0o644)})
for name, source in (("directory", claim), ("file", claim / "table")):
    make_mount_point(volume, name, is_file=source.is_file())
    run_mount("--bind", source, volume / name)
    make_mount_point(volume, name, is_file=source.is_file())
write_payload(volume, {"conf": PayloadFile(b"2", 0o644)})
print((volume / "conf").read_text(), (claim / "table").read_text())
"""

SHARED = """
node = Path("node").absolute()
for name in ("volumes", "pods/uid/memory", "pods/uid/memory/inner"):
    (node / name).mkdir(parents=True)
    run_mount("-t", "tmpfs", "-o", "size=64k", "tmpfs", node / name)
    (node / name / "data").write_text("kept")
make_shared(node, ["pods"])
print((node / "pods/uid/memory/inner/data").read_text())
run_umount(node / "pods/uid/memory")
(node / "pods/uid/memory").rmdir()
remove_self_mount(node)
print(is_mount_point(node), (node / "volumes/data").read_text())
"""


def printed_by(script, directory):
    script = f"from pathlib import Path\nfrom sextant._systems.kubernetes.node.volumes.mounter import *\n{script}"
    command = ["unshare", "--mount", sys.executable, "-c", script]
    return subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True, check=True).stdout.split()


def test_an_update_spares_the_volumes_that_have_propagated_into_an_api_volume(tmp_path):
    assert printed_by(NESTED, tmp_path) == ["2", "rows"]


def test_a_disk_for_local_volumes_outlasts_the_sharing_of_the_nodes_directory(tmp_path):
    assert printed_by(SHARED, tmp_path) == ["kept", "False", "kept"]

"""Directory trees of any depth are walked, measured and deleted."""

import os

import pytest

from sextant._shared.foundation.files.trees import remove_tree, tree_usage, walk
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager
from sextant._systems.kubernetes.node.volumes.ownership import give_to_group

pytestmark = pytest.mark.slow

DEPTH = 2100
"""Beyond both the recursion limit and PATH_MAX."""


@pytest.fixture
def nest():
    """Fill a directory as ``while mkdir d; do cd d; done`` does, and clean up, which pytest cannot."""
    tops = []

    def make(top):
        tops.append(top)
        top.mkdir(parents=True, exist_ok=True)
        current = os.open(top, os.O_RDONLY)
        for _ in range(DEPTH):
            os.mkdir("d", dir_fd=current)
            parent, current = current, os.open("d", os.O_RDONLY, dir_fd=current)
            os.close(parent)
        os.close(current)

    yield make
    for top in tops:
        if top.exists():
            remove_tree(top)


def test_a_deep_writable_layer_is_measured_and_removed(tmp_path, nest):
    snapshotter = Snapshotter(tmp_path, use_overlay=False)
    nest(snapshotter.prepare("container", ""))
    assert snapshotter.usage("container")[1] == DEPTH
    snapshotter.remove("container")
    assert list(tmp_path.iterdir()) == []


async def test_a_deep_volume_gets_its_group_and_is_removed(tmp_path, nest):
    nest(volume := tmp_path / "uid/volumes/scratch")
    if os.geteuid() == 0:
        give_to_group(volume, 1234)
        assert {entry.status.st_gid for entry in walk(volume)} == {1234}
    await VolumeManager(tmp_path).remove("uid")
    assert list(tmp_path.iterdir()) == []


def test_symbolic_links_are_not_followed_and_hard_links_count_once(tmp_path):
    for name in ("outside", "top"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_bytes(os.urandom(1 << 16))
    (tmp_path / "top/link").symlink_to("../outside")
    (tmp_path / "top/again").hardlink_to(tmp_path / "top/file")
    size, inodes = tree_usage(tmp_path / "top")
    assert (size >> 16, inodes) == (1, 2)
    with pytest.raises(NotADirectoryError):
        remove_tree(tmp_path / "top/link")
    remove_tree(tmp_path / "top")
    assert [path.name for path in sorted(tmp_path.rglob("*"))] == ["outside", "file"]
    assert tree_usage(tmp_path / "top") == (0, 0)


def test_a_walk_does_not_follow_a_directory_that_is_moved_out_of_the_tree(tmp_path):
    (tmp_path / "top/a").mkdir(parents=True)
    (tmp_path / "top/a/file").touch()
    entries = walk(tmp_path / "top")
    assert next(entries).name == "file"
    (tmp_path / "top/a").rename(tmp_path / "a")
    with pytest.raises(OSError, match="moved during the walk"):
        next(entries)

"""Volumes that are filled from the image, and the ids of folders that are shared with their owner."""

import random
import stat

import pytest

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.pods.volume_fill import fill_volume, mounts_to_fill
from sextant._systems.containers.runtime.spec.shared_folders import FOREIGN_IDS, id_map


@pytest.fixture
def rootfs(tmp_path):
    (tmp_path / "rootfs/data/folder").mkdir(parents=True)
    (tmp_path / "rootfs/data/folder/file").write_text("image")
    (tmp_path / "rootfs/data/link").symlink_to("/etc/passwd")
    (tmp_path / "rootfs/data").chmod(0o750)
    (tmp_path / "volumes/a").mkdir(parents=True)
    return tmp_path / "rootfs"


def test_only_an_empty_volume_is_filled(rootfs):
    volume = rootfs.parent / "volumes/a"
    (rootfs / "alias").symlink_to("/data")
    fill_volume(volume, rootfs, "/alias")
    assert (volume / "folder/file").read_text() == "image"
    assert (volume / "link").is_symlink()
    assert stat.S_IMODE(volume.stat().st_mode) == 0o750
    (volume / "link").unlink()
    fill_volume(volume, rootfs, "/data")
    assert [path.name for path in (*volume.iterdir(), *volume.parent.iterdir())] == ["folder", "a"]


@pytest.mark.parametrize("path", ["/missing", "/data/folder/file", "/outside", "/../rootfs/data"])
def test_nothing_but_a_directory_of_the_image_fills_a_volume(rootfs, path):
    (rootfs / "outside").symlink_to(rootfs / "data")
    fill_volume(rootfs.parent / "volumes/a", rootfs, path)
    assert not any((rootfs.parent / "volumes/a").iterdir())


def test_a_move_that_was_cut_short_is_completed(rootfs):
    volume = rootfs.parent / "volumes/a"
    (rootfs / "data").rename(volume.with_name(".a.filled"))
    (volume.with_name(".a.filled") / "link").rename(volume / "link")
    fill_volume(volume, rootfs, "/data")
    assert sorted(path.name for path in volume.iterdir()) == ["folder", "link"]


def test_a_second_volume_at_a_filled_path_is_refused():
    mounts = [{"destination": path} for path in ("/a", "/b", "/b")]  # a pod's "b" and "/b"
    assert mounts_to_fill(mounts, ["/a"]) == mounts[:1]
    with pytest.raises(InvalidArgumentError, match="mounted twice"):
        mounts_to_fill(mounts, ["/b"])


def stored_as(text, container_id):
    ranges = [tuple(map(int, line.split())) for line in text.splitlines()]
    return [stored + container_id - shown for stored, shown, length in ranges if 0 <= container_id - shown < length]


def test_a_container_makes_files_of_no_account_but_the_folders_owner():
    generator = random.Random(1)
    for user in (0, 1, 1000, 65534, 65535, 100000):
        text = id_map(1000, user, 1000)
        assert stored_as(text, user) == [1000]
        for other in {0, 1000, 65535, *generator.sample(range(65536), 50)} - {user}:
            assert stored_as(text, other) == [FOREIGN_IDS[other]]


def test_a_subfolder_that_a_container_gave_to_the_user_stays_theirs():
    assert stored_as(id_map(1000, 472, FOREIGN_IDS[472]), 472) == [FOREIGN_IDS[472]]

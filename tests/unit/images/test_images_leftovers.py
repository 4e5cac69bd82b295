"""Recognising the processes that a build has left behind."""

from pathlib import Path

from sextant._shared.images.building.leftovers import _is_rooted_in


def test_a_carriage_return_in_a_mount_point_ends_no_line(tmp_path: Path) -> None:
    mounts = b"1 0 8:1 / /a\rb rw - ext4 /dev/sda1 rw\n2 0 0:1 / /c\r rw - tmpfs a\rb rw\n"
    (tmp_path / "mountinfo").write_bytes(mounts + b"3 0 0:2 / / rw - overlay overlay rw,upperdir=/storage/1\n")
    assert _is_rooted_in(tmp_path, Path("/storage"))
    assert not _is_rooted_in(tmp_path, Path("/other"))

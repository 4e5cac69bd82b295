"""Only a file that is truly not there counts as absent."""

import pytest

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.files import presence
from tests.support.other_user import locked_out_of, public_folder


def test_absent_settings_differ_from_empty_ones(tmp_path):
    (tmp_path / "empty").touch()
    (tmp_path / "link").symlink_to("empty")
    (tmp_path / "here").symlink_to(".")
    names = ["empty", "link", "absent", "absent/below", "here/absent"]
    assert [presence.read_settings(tmp_path / name) for name in names] == [b"", b"", None, None, None]
    assert read_mapping(tmp_path / "absent", missing_ok=True) == {}
    with pytest.raises(ConfigError, match="No such file"):
        read_mapping(tmp_path / "absent")


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("dangling", "it is a link to unmounted/disk, which does not exist"),
        ("dangling/config.yaml", ".*/dangling is a link to unmounted/disk"),
        ("loop", "Too many levels of symbolic links"),
        ("folder", "Is a directory"),
    ],
)
def test_settings_that_cannot_be_opened_are_an_error(tmp_path, name, cause):
    (tmp_path / "dangling").symlink_to("unmounted/disk")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "folder").mkdir()
    with pytest.raises(ConfigError, match=f"{name}: {cause}"):
        read_mapping(tmp_path / name, missing_ok=True)


def test_a_closed_folder_is_an_error():
    with public_folder() as top:
        (top / "closed").mkdir()
        (top / "closed/a.yaml").touch()
        (top / "link").symlink_to("closed")
        assert sorted(presence.walk(top)) == [top / "closed", top / "closed/a.yaml", top / "link"]
        with locked_out_of(top / "closed"):
            with pytest.raises(PermissionError, match="closed"):
                list(presence.walk(top))
            with pytest.raises(ConfigError, match=r"a\.yaml: Permission denied"):
                presence.has_settings(top / "closed/a.yaml")


def test_a_pattern_of_several_levels_matches_as_in_pathlib(tmp_path):
    for name in ("1/in/a.json", "1/in/b.txt", "2/in", "3", "x/in/c.json", "4/in/d.json"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for pattern in ("[0-9]/in/*.json", "*/in", "1/in/a.json", "absent/*", "*"):
        assert presence.glob(tmp_path, pattern) == sorted(tmp_path.glob(pattern))

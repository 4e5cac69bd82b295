"""A file that cannot be reached is not taken for a missing one."""

import errno
import os

import pytest

from sextant._project.copy_back.declarations import may_be_declared_data
from sextant._project.sources.boundary import Boundary
from sextant.foundation import _presence
from sextant.plan._schema_locations import UnavailableError, _read_file


@pytest.fixture
def unreachable(tmp_path, monkeypatch):
    """A file in a folder that may be listed but not searched, also for root."""
    file, stat = tmp_path / "locked" / "a.json", os.stat
    file.parent.mkdir()
    file.write_text("{}")

    def refusing(path, **options):
        if os.path.dirname(str(path)) == str(file.parent):  # noqa: PTH120 - it may be a descriptor
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", refusing)
    return file


def test_only_what_is_not_there_is_missing(tmp_path, unreachable):
    (tmp_path / "file").touch()
    paths = [tmp_path, tmp_path / "file", tmp_path / "file/below", tmp_path / "absent"]
    assert [_presence.exists(path) for path in paths] == [True, True, False, False]
    assert [_presence.is_file(path) for path in paths] == [False, True, False, False]
    with pytest.raises(PermissionError):
        _presence.exists(unreachable)


def test_a_copy_of_manifests_does_not_leave_it_out(tmp_path, unreachable):
    with pytest.raises(PermissionError):
        Boundary(tmp_path).copy(unreachable.parent, tmp_path / "copy")


def test_a_schema_does_not_count_as_absent(unreachable):
    with pytest.raises(UnavailableError, match="Permission denied"):
        _read_file(unreachable)


def test_it_may_be_declared_data(unreachable):
    assert may_be_declared_data(unreachable)

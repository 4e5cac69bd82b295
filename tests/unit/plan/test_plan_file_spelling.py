"""A GitOps tree means what it means on Linux, or is refused."""

import pytest

from sextant._tools.plan.gitops import files, spelling
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError


def test_a_name_in_another_case_is_not_found(tmp_path):
    files.write(tmp_path, {"apps/Web.yaml": b"a"})
    assert files.read(tmp_path, tmp_path / "apps/../apps/Web.yaml") == b"a"
    for name in ("apps/web.yaml", "Apps/Web.yaml"):
        with pytest.raises(RenderError, match="no such file"):
            files.read(tmp_path, tmp_path / name)


def test_a_namesake_in_another_case_overwrites_nothing(tmp_path):
    files.write(tmp_path, {"Web.yaml": b"first"})
    if (tmp_path / "web.yaml").exists():
        with pytest.raises(UnavailableError, match="another case"):
            files.write(tmp_path, {"web.yaml": b"second"})
    else:
        files.write(tmp_path, {"web.yaml": b"second"})
    assert (tmp_path / "Web.yaml").read_bytes() == b"first"


@pytest.mark.parametrize("name", ["rbac/system:view.yaml", "aux.yaml", "NUL/a", "a./b", "a\\b"])
def test_a_name_that_windows_would_change_is_refused(name, tmp_path, monkeypatch):
    monkeypatch.setattr(spelling, "_IS_WINDOWS", True)
    files.write(tmp_path, {"auxiliary/config.yaml": b""})
    with pytest.raises(UnavailableError, match="Windows cannot store"):
        files.write(tmp_path, {name: b""})

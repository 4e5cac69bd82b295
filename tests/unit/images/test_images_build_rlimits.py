"""The limits of ``RUN`` where root may not raise its own."""

import os
import resource

import pytest

from sextant.foundation import privileges
from sextant.images.building import rlimits

ALL, WITHOUT_SYS_RESOURCE = 0x1FFFFFFFFFF, 0x1FFFEFFFFFF


@pytest.mark.parametrize(
    ("uid", "capabilities", "files", "processes", "expected"),
    [
        (0, WITHOUT_SYS_RESOURCE, 20000, 9000, ["nofile=20000:20000", "nproc=9000:9000"]),
        (0, WITHOUT_SYS_RESOURCE, 1 << 20, 96000, ["nproc=32768:32768"]),
        (0, WITHOUT_SYS_RESOURCE, 4096, resource.RLIM_INFINITY, ["nofile=4096:4096"]),
        (0, ALL, 20000, 9000, []),
        (1000, 0, 20000, 9000, []),
    ],
)
def test_no_limit_is_asked_for_that_would_be_denied(
    monkeypatch, tmp_path, uid, capabilities, files, processes, expected
):
    hard = {resource.RLIMIT_NOFILE: files, resource.RLIMIT_NPROC: processes}
    (tmp_path / "pid_max").write_text("32768\n")
    monkeypatch.setattr(rlimits, "_PID_MAX", tmp_path / "pid_max")
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (1024, hard[kind]))
    monkeypatch.setattr(privileges, "current_capabilities", lambda: capabilities)
    monkeypatch.setattr(privileges, "is_in_user_namespace", lambda: False)
    assert rlimits.ulimit_options() == [f"--ulimit={limit}" for limit in expected]

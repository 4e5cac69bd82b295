"""The limits of ``RUN`` where root may not raise its own."""

import os
import resource

import pytest

from sextant._shared.foundation.linux import privileges
from sextant._shared.images.building import rlimits

ALL, WITHOUT_SYS_RESOURCE = 0x1FFFFFFFFFF, 0x1FFFEFFFFFF
USUAL = {
    "uid": 0,
    "capabilities": WITHOUT_SYS_RESOURCE,
    "is_mapped": False,
    "files": 20000,
    "processes": 9000,
    "default": "",
}
BOTH = ["nofile=20000:20000", "nproc=9000:9000"]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, BOTH),
        ({"files": 1 << 20, "processes": 96000}, ["nproc=32768:32768"]),
        ({"processes": resource.RLIM_INFINITY}, BOTH[:1]),
        ({"default": " (default [core=1:1,nofile=500:600])"}, BOTH[1:]),
        ({"capabilities": ALL}, []),
        ({"capabilities": ALL, "is_mapped": True}, BOTH),
        ({"uid": 1000, "capabilities": 0}, []),
    ],
)
async def test_no_limit_is_asked_for_that_would_be_denied(monkeypatch, tmp_path, changes, expected):
    host = USUAL | changes
    hard = {resource.RLIMIT_NOFILE: host["files"], resource.RLIMIT_NPROC: host["processes"]}
    (builder := tmp_path / "buildah").write_text(
        f"#!/bin/sh\necho '  --ulimit strings  ulimit options{host['default']}'"
    )
    builder.chmod(0o755)
    (tmp_path / "pid_max").write_text("32768\n")
    monkeypatch.setattr(rlimits, "_PID_MAX", tmp_path / "pid_max")
    monkeypatch.setattr(os, "geteuid", lambda: host["uid"])
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (1024, hard[kind]))
    monkeypatch.setattr(privileges, "current_capabilities", lambda: host["capabilities"])
    monkeypatch.setattr(privileges, "is_in_user_namespace", lambda: host["is_mapped"])
    assert await rlimits.ulimit_options(str(builder)) == [f"--ulimit={limit}" for limit in expected]

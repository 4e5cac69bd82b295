"""A rootless node's scope, against a folder in place of the cgroups and a script in place of busctl.

tests/vm has a real systemd.
"""

import os
import socket
import sys
import tempfile
from pathlib import Path

import pytest

from sextant._cluster.rootless import delegation
from sextant._cluster.rootless.limits import expected_controllers, unenforced

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has cgroups")

SCOPE = "/user.slice/user-1000.slice/user@1000.service/app.slice/sextant-node-0a.scope"


@pytest.fixture
def manager(tmp_path, monkeypatch):
    """Return the file with the controllers of the user's systemd, on a machine that delegates them."""
    uid = os.getuid()
    file = tmp_path / f"user.slice/user-{uid}.slice/user@{uid}.service/cgroup.controllers"
    file.parent.mkdir(parents=True)
    file.write_text("cpu memory pids\n")
    (tmp_path / "cgroup.controllers").touch()
    monkeypatch.setattr(delegation, "_ROOT", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as bus:
        monkeypatch.setattr(delegation, "_bus", lambda uid: f"{folder}/{uid}")
        bus.bind(f"{folder}/{uid}")
        bus.listen()
        yield file


def install_busctl(folder: Path, script: str) -> None:
    (folder / "busctl").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "busctl").chmod(0o755)


@pytest.mark.parametrize(
    ("controllers", "loss"),
    [
        ("cpu io memory pids", ""),
        ("memory pids", "limits of CPU have no effect"),
        ("cpu pids", "limits of memory, CPU and processes have no effect"),
    ],
)
def test_the_limits_without_effect_are_named(manager, controllers, loss):
    manager.write_text(controllers)
    assert unenforced(expected_controllers()) == loss


@pytest.mark.parametrize("reason", ["cgroup v2", "no systemd", "no D-Bus"])
def test_a_machine_that_delegates_nothing_says_why(manager, tmp_path, reason):
    needs = {
        "cgroup v2": tmp_path / "cgroup.controllers",
        "no systemd": manager,
        "no D-Bus": delegation._bus(os.getuid()),
    }
    Path(needs[reason]).unlink()
    with pytest.raises(delegation.NotDelegatedError, match=reason):
        delegation.start_scope()


def test_a_refusal_of_systemd_is_quoted(manager, tmp_path):
    with pytest.raises(delegation.NotDelegatedError, match="busctl cannot be run"):
        delegation.start_scope()
    install_busctl(tmp_path, "echo Access denied >&2; exit 1")
    with pytest.raises(delegation.NotDelegatedError, match="refused StartTransientUnit: Access denied"):
        delegation.start_scope()


def test_a_process_joins_only_a_node_that_has_a_scope(manager, tmp_path, monkeypatch):
    """A node that an earlier release has started is still in the cgroup of a login session."""
    calls = tmp_path / "calls"
    install_busctl(tmp_path, f'echo "$@" >{calls}')
    cgroups = {"7": "/user.slice/user-1000.slice/session-2.scope", "8": f"{SCOPE}/init"}
    monkeypatch.setattr(delegation, "_cgroup_of", cgroups.get)
    delegation.join_scope(7)
    assert (calls.exists(), delegation.controllers_of(7)) == (False, frozenset())
    delegation.join_scope(8)
    address, *_, unit, cgroup, _, pid = calls.read_text().split()
    assert address.endswith("/1000")
    assert (unit, cgroup, int(pid)) == ("sextant-node-0a.scope", "/init", os.getpid())

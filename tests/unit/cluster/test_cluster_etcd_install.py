"""``--install`` of etcd, with stand-ins for apt-get and systemctl."""

import os

import pytest

from sextant._cluster.supervision import etcd_preflight
from sextant._shared.foundation import programs

BOTH = "apt-get install -y -q --no-install-recommends etcd-server etcd-client"
DISABLE = "systemctl disable --now etcd.service"


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that runs ``install_etcd`` as root on a PATH of its own, and returns the commands it ran."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(programs, "search_path", lambda: str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(etcd_preflight, "_SYSTEMD", tmp_path)
    (log := tmp_path / "log").touch()

    def run(present=(), failing=""):
        unpack = f'case "$*" in *etcd-server*) /bin/cp "$0" {tmp_path}/etcd;; esac'
        for name in ("apt-get", "systemctl", *present):
            (tmp_path / name).write_text(
                f'#!/bin/sh\necho {name} "$@" >>{log}\n{"echo broken >&2; exit 1" if name == failing else unpack}\n'
            )
            (tmp_path / name).chmod(0o755)
        etcd_preflight.install_etcd()
        return [line for line in log.read_text().splitlines() if not line.endswith(("update -q", "--download-only"))]

    return run


@pytest.mark.parametrize(
    ("present", "commands"),
    [
        ((), [BOTH, DISABLE]),
        (("etcd",), [BOTH.replace(" etcd-server", "")]),
        (("etcd", "etcdctl"), []),
        (("etcd", "etcdutl"), []),
    ],
)
def test_what_is_missing_is_installed_and_only_a_new_service_is_disabled(install, present, commands):
    assert install(present) == commands


@pytest.mark.parametrize(
    ("failing", "commands", "message"),
    [("apt-get", [], "apt-get update failed: broken"), ("systemctl", [BOTH, DISABLE], "not disabled: broken")],
)
def test_a_failure_is_reported(install, capsys, failing, commands, message):
    assert install(failing=failing) == commands
    assert message in capsys.readouterr().err

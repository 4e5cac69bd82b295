"""What an upgrade rests on: fingerprints, kept configuration, and the quorum check."""

import socket
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest

from sextant._cluster.defaults import config_files
from sextant._cluster.ha.membership import Peer, PeerStatus
from sextant._cluster.ha.report import Report
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision import backups, code_copies, deferred_check
from sextant._cluster.supervision.upgrade_journal import Build, Journal, Phase, Plan
from sextant._cluster.upgrade import affected, checks, containers, launchers, procedure
from sextant._cluster.upgrade.checks import endangers_quorum
from sextant._cluster.upgrade.launchers import Detached
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.fingerprints import package_fingerprint
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot


def test_a_source_tree_is_identified_by_its_files_but_not_their_bytecode(tmp_path):
    (package := tmp_path / "sextant").joinpath("node/__pycache__").mkdir(parents=True)
    (package / "node/agent.py").write_text("old")
    before = package_fingerprint(package)
    (package / "node/__pycache__/agent.pyc").touch()
    assert package_fingerprint(package) == before
    (package / "node/agent.py").write_text("newer")
    assert package_fingerprint(package) != before


def test_a_wheel_is_identified_by_its_content_wherever_it_is_installed(tmp_path):
    def installed(place, digest):
        (info := tmp_path / place / "sextant-0.1.0.dist-info").mkdir(parents=True)
        (info / "RECORD").write_text(f"../../bin/sextant,sha256={place},9\nsextant/a.py,sha256={digest},3\n")
        return package_fingerprint(tmp_path / place / "sextant")

    assert installed("here", "old") == installed("there", "old") != installed("elsewhere", "new")


@pytest.mark.slow
def test_the_injected_image_follows_envoy(tmp_path, monkeypatch):
    monkeypatch.setenv("SEXTANT_ENVOY", str(tmp_path / "envoy"))

    def image_with(envoy):
        (tmp_path / "envoy").write_text(envoy)
        return Pilot(MeshConfig(bridge_address="10.88.0.1"), None)._installation.image

    assert image_with("1.35") == image_with("1.35") != image_with("1.36")


@pytest.mark.parametrize("edit", ["", "# mine\n"])
def test_a_replaced_default_is_kept_and_put_back_unless_the_new_one_was_edited(tmp_path, monkeypatch, edit):
    layout = Layout(tmp_path).create()
    old = (path := config_files.telemetry_configuration(layout)).read_text()
    monkeypatch.setattr(config_files, "TELEMETRY", config_files.TELEMETRY + "extensions:\n")
    for without in ((), (), ("metrics",)):  # other flags give another default
        save_settings(layout, ClusterSettings(node=False, without=without))
        new = config_files.telemetry_configuration(layout).read_text()
    assert (tmp_path / "telemetry.yaml.previous").read_text() == old != new
    path.write_text(new + edit)
    [line] = config_files.put_back_previous(layout)
    assert (path.read_text(), "warning" in line) == ((new + edit, True) if edit else (old, False))


@pytest.mark.parametrize(
    ("members", "must_wait"),
    [("+", False), ("++", False), ("+++", False), ("-++", False), ("++-", True), ("++++-", False), ("+++--", True)],
)
def test_the_first_member_waits_while_etcd_cannot_spare_it(members, must_wait):
    statuses = [PeerStatus(1, 1, 1, False, "", 0, ()) if sign == "+" else None for sign in members]
    report = Report([(Peer(n, f"cp{n}", str(n), is_learner=False), status) for n, status in enumerate(statuses)])
    assert endangers_quorum(report, "0") == must_wait


@pytest.mark.slow
def test_the_copy_is_what_is_imported_and_counts_after_a_reboot_only_if_synced(tmp_path, monkeypatch):
    layout = Layout(tmp_path).create()
    program = f"""
import pathlib
from sextant._cluster.defaults import config_files
from sextant._cluster.supervision.code_copies import Layout, run_from_copy
run_from_copy(Layout(pathlib.Path({str(tmp_path)!r})))
from sextant._cluster import sdnotify
print(config_files.ALERTS_FILE, sdnotify.__file__)
"""
    monkeypatch.setenv("SEXTANT_PRIVATE_COPY", "1")
    paths = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    [copy] = (layout.run / "code").iterdir()
    assert [Path(path).is_relative_to(copy) for path in paths] == [True, True]
    (tmp_path / "boot").write_text("another")
    monkeypatch.setattr(code_copies, "syncfs", Mock())
    for expected in (None, copy):
        with monkeypatch.context() as rebooted:
            rebooted.setattr(code_copies, "BOOT_ID", tmp_path / "boot")
            assert code_copies.find_copy(layout, copy.name) == expected
        code_copies.sync_copies(layout)
    code_copies.remove_copies(layout, keep=())
    assert not copy.exists()


def test_a_surplus_node_that_would_prevent_the_start_prevents_the_stop(tmp_path):
    """A release without ``--nodes`` forgets the flag, and leaves the nodes' directories."""
    layout, further = Layout(tmp_path).create(), Layout(tmp_path / "nodes/2").create()
    save_settings(further, ClusterSettings(node_number=2, node_name="second"))
    (further.node / "volumes/pvc").mkdir(parents=True)
    with pytest.raises(click.ClickException, match="second cannot be removed"):
        checks.require_startable(layout, ClusterSettings(node=False))


def test_a_cluster_that_lost_its_supervisor_is_not_taken_for_stopped(tmp_path, monkeypatch):
    monkeypatch.setattr(backups, "leftovers", lambda _layout: [SimpleNamespace(name="node", pid=0)])
    with pytest.raises(SextantError, match=r"still run: .*up --detach"):
        procedure.upgrade_machine(Layout(tmp_path).create(), ClusterSettings(), force=False)


def test_the_upgrade_of_a_stopped_cluster_says_what_it_has_not_checked(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(procedure, "_save_state", Mock())
    layout = Layout(tmp_path).create()
    layout.cluster_file.write_text("{}")
    for _ in range(2):
        assert procedure.upgrade_machine(layout, ClusterSettings(), force=False) == 0
        assert "were not looked for" in capsys.readouterr().err
        assert deferred_check.is_pending(layout)
        save_settings(layout, ClusterSettings())  # as a failed start does


def launcher_with_up(script, tmp_path, monkeypatch):
    (program := tmp_path / "python").write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    return Detached(Layout(tmp_path).create())


def test_a_start_whose_failure_was_shown_is_not_repeated(tmp_path, monkeypatch, capfd):
    launcher = launcher_with_up("echo error >&2; exit 1", tmp_path, monkeypatch)
    assert not launcher.start()
    assert capfd.readouterr().err == "error\n"
    assert not launcher.layout.supervisor_log.exists()


@pytest.mark.parametrize(
    ("pid", "force", "outcome"),
    [(7, False, "--force goes on regardless"), (7, True, "next check"), (1, True, "replace the container$")],
)
def test_force_overrides_only_the_guess_that_the_container_ends(tmp_path, monkeypatch, pid, force, outcome):
    monkeypatch.setattr(procedure, "supervisor_pid", lambda _layout: pid)
    processes = {1: containers._Process(1, 1, 0, 1, "sh"), 7: containers._Process(2, 7, 1, 1, "sextant")}
    monkeypatch.setattr(containers, "_processes", lambda: processes)
    monkeypatch.setattr(launchers, "_read_proc", lambda *_: "")
    monkeypatch.setattr(checks, "require_same_place", Mock(side_effect=SextantError("next check")))
    with pytest.raises(SextantError, match=outcome):
        procedure.prepare_rollback(Layout(tmp_path).create(), ClusterSettings(), force=force)


@pytest.mark.parametrize("hangs", [False, True])
def test_an_api_server_that_is_down_does_not_keep_an_upgrade_from_mending_it(tmp_path, monkeypatch, hangs):
    layout = Layout(tmp_path).create()
    warnings = []
    monkeypatch.setattr(affected, "report_warning", warnings.append)
    monkeypatch.setattr(affected, "_ANSWER_SECONDS", 0.2 if hangs else 60)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if hangs:
            server.listen()
        settings = ClusterSettings(port=server.getsockname()[1], node=False)
        save_settings(layout, settings)
        ensure_identity(layout, settings)
        effects = affected.report_affected(layout, settings)
    assert "not checked whether the upgrade affects exemptions from the port policy" in warnings[0]
    assert not effects.stops_mesh


def test_a_way_back_that_has_failed_too_is_not_reported_as_done(tmp_path, monkeypatch):
    lines = []
    monkeypatch.setattr(procedure, "report_progress", lines.append)
    journal = Journal(Phase.RETURNED, Plan(Build("old"), Build("new"), "new", expected=("control-plane",)))
    procedure._report(Layout(tmp_path).create(), ClusterSettings(), journal)
    assert "is not ready on" in lines[-1]


@pytest.mark.parametrize(
    ("settings", "last_line"),
    [
        (ClusterSettings(), "run after step 1"),
        (ClusterSettings(ha=True, store="https://127.0.0.1:2379"), "run before step 1"),
        (ClusterSettings(store="https://127.0.0.1:2379"), "up --detach"),
    ],
)
def test_the_way_back_says_when_to_restore_the_snapshot(tmp_path, settings, last_line):
    plan = Plan(Build("old"), Build("new"), "new", snapshot="saved")
    assert last_line in procedure._way_back(Layout(tmp_path), settings, plan).splitlines()[-1]

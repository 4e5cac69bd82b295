"""A running cluster upgrades from the previous release only, and goes back only to it."""

import msgspec
import pytest

from sextant import __version__
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision import handover, upgrade_journal
from sextant._cluster.supervision.release_window import PREVIOUS_RELEASE, is_in_window
from sextant._cluster.supervision.upgrade_journal import Build, Phase
from sextant._cluster.upgrade import procedure
from sextant._shared.foundation.errors import SextantError


def files_of(layout):
    return {path: path.read_bytes() for path in layout.root.rglob("*") if path.is_file()}


def last_ran(tmp_path, release):
    layout = Layout(tmp_path).create()
    (layout.run / "build.json").write_bytes(msgspec.json.encode(Build("old", release, "/usr/bin/python3")))
    return layout


@pytest.mark.parametrize("release", [PREVIOUS_RELEASE, __version__, "0.100.0", "1.0.0rc1"])
def test_the_previous_release_and_later_ones_are_in_the_window(release):
    assert is_in_window(Build("any", release))


@pytest.mark.ci
def test_the_window_begins_at_the_last_release(last_release):
    assert f'__version__ = "{PREVIOUS_RELEASE}"' in (last_release / "src/sextant/__init__.py").read_text()


@pytest.mark.parametrize("command", [procedure.upgrade_machine, procedure.prepare_rollback])
@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize(("release", "name"), [("0.4.0", "release 0.4.0"), ("", "a release that has not recorded")])
def test_a_running_older_release_is_left_alone(tmp_path, monkeypatch, command, force, release, name):
    layout = last_ran(tmp_path, release)
    monkeypatch.setattr(procedure, "supervisor_pid", lambda _: 7)
    monkeypatch.setattr(procedure, "runs_other_code", lambda _: True)
    monkeypatch.setattr(handover, "running_fingerprint", lambda _: "old")
    before = files_of(layout)
    with pytest.raises(SextantError, match=f"runs {name}.* down .*first.* backup .*the only way back"):
        command(layout, ClusterSettings(), force=force)
    assert files_of(layout) == before


def test_the_pods_of_an_older_release_are_not_taken_over_after_its_supervisor_has_ended(tmp_path, monkeypatch):
    layout = last_ran(tmp_path, "0.4.0")
    handover.require_no_older_leftovers(layout)
    monkeypatch.setattr(handover, "has_running_pods", lambda _: True)
    with pytest.raises(SextantError, match=r"runs release 0\.4\.0.* down .*first"):
        handover.require_no_older_leftovers(layout)
    handover.require_no_older_leftovers(last_ran(tmp_path, PREVIOUS_RELEASE))


@pytest.mark.parametrize("force", [False, True])
def test_a_stopped_older_release_is_upgraded_without_a_way_back(tmp_path, monkeypatch, force):
    layout = last_ran(tmp_path, "0.4.0")
    monkeypatch.setattr(handover.code_copies, "find_copy", lambda *_: tmp_path)
    handover.Handover(layout, None).take_office()
    assert upgrade_journal.read(layout).phase is Phase.DONE, "a failed trial would go back"
    with pytest.raises(SextantError, match=r"came from release 0\.4\.0.*restore a backup"):
        procedure.prepare_rollback(layout, ClusterSettings(), force=force)


def test_pods_of_a_release_that_recorded_no_version_are_not_taken_over(tmp_path, monkeypatch):
    layout = Layout(tmp_path).create()
    monkeypatch.setattr(handover, "has_running_pods", lambda _: True)
    with pytest.raises(SextantError, match="a release that has not recorded its version"):
        handover.require_no_older_leftovers(layout)
    layout.format_file.write_text('{"version": 1}')
    handover.require_no_older_leftovers(layout)

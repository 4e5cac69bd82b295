"""A command that deletes data asks at a terminal, and a script goes on as it did."""

import sys
from types import SimpleNamespace

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, save_settings
from sextant.foundation import exit_codes

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="most of these commands need Linux")


class ReachedError(BaseException):
    """Raised in place of the step that deletes."""


def reach(*_, **__):
    raise ReachedError


DELETING_STEPS = {
    "snapshot restore seeded": "sextant.cluster.supervision.orphans.stop_leftovers",
    "snapshot delete seeded": "sextant.cluster.supervision.backups.done_as_root",
    "image prune": "sextant.cluster.images.open_build_cache",
    "node remove worker": "sextant.cluster.ha.node_removal.remove_worker",
    "member remove cp2": "sextant.cluster.ha.removal.remove_control_plane",
    "dev --delete --volumes": "sextant.cli.commands.dev._options",
    "changes --purge": "sextant.cli.kubectl.session.run",
}


@pytest.fixture
def layout(tmp_path, monkeypatch):
    layout = Layout(tmp_path / "data").create()
    save_settings(layout, ClusterSettings(node=False))
    (layout.snapshots / "seeded").mkdir(parents=True)
    layout.build_cache.mkdir(exist_ok=True)
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(layout.root))
    return layout


@pytest.fixture(params=DELETING_STEPS)
def command(request, layout, monkeypatch):
    del layout
    monkeypatch.setattr("sextant.cli.commands.node.supervisor_pid", lambda _: 1)
    monkeypatch.setattr("sextant.cluster.ha.member.load_member", lambda _: SimpleNamespace())
    monkeypatch.setattr(DELETING_STEPS[request.param], reach)
    return request.param.split()


@pytest.fixture
def terminal(monkeypatch, capsys):
    """Make streams look like terminals, at which the user types ``answer``. Return the list of given answers."""
    del capsys  # it replaces the streams first
    for check in ("_is_main_program", "_is_job_of_shell"):  # test_cli_typed.py has a real shell
        monkeypatch.setattr(f"sextant.cli._conventions.typed.{check}", lambda: True)

    def attach(answer, streams=("stdin", "stderr")):
        given = []
        for name in streams:
            monkeypatch.setattr(getattr(sys, name), "isatty", lambda: True, raising=False)
        monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: given.append(answer) or answer)
        return given

    return attach


@pytest.mark.parametrize("answer", ["n", ""])
def test_nothing_is_deleted_without_a_yes(cli, command, terminal, answer):
    given = terminal(answer)
    assert cli(*command).code == exit_codes.INTERRUPTED
    assert given == [answer]


@pytest.mark.parametrize(
    ("flags", "streams", "questions"),
    [([], ["stdin", "stderr"], 1), (["-y"], ["stdin", "stderr"], 0), ([], ["stdin"], 0), ([], ["stderr"], 0)],
    ids=["answered", "told", "errors redirected", "input redirected"],
)
def test_it_goes_on_after_a_yes_or_without_a_terminal(cli, command, terminal, flags, streams, questions):
    given = terminal("y", streams)
    with pytest.raises(ReachedError):
        cli(*command, *flags)
    assert len(given) == questions


def test_forget_needs_a_yes_also_without_a_terminal(cli, layout, terminal):
    assert cli("forget").code == exit_codes.USAGE
    terminal("n")
    assert cli("forget").code == exit_codes.INTERRUPTED
    assert layout.cluster_file.exists()
    assert cli("forget", "-y").code == exit_codes.OK
    assert not layout.cluster_file.exists()


@pytest.mark.usefixtures("layout")
def test_a_guessed_subcommand_of_backup_is_no_archive_at_a_terminal(cli, terminal, monkeypatch, capsys):
    monkeypatch.setattr("sextant.cluster.supervision.backups.require_stopped", reach)
    with pytest.raises(ReachedError):
        cli("backup", "list")
    assert "warning: backup has no subcommands" in capsys.readouterr().err
    terminal("y")
    assert cli("backup", "list").code == exit_codes.USAGE
    with pytest.raises(ReachedError):
        cli("backup", "./list")

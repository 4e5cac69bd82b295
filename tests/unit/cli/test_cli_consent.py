"""A command that deletes data asks at a terminal, and refuses without one."""

import io
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation import exit_codes
from tests.support.clusters import until
from tests.support.terminals import answering, terminal_pair

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="most of these commands need Linux")


class ReachedError(BaseException):
    """Raised in place of the step that deletes."""


def reach(*_, **__):
    raise ReachedError


DELETING_STEPS = {
    "snapshot restore seeded": "sextant._cluster.supervision.orphans.stop_leftovers",
    "snapshot delete seeded": "sextant._cluster.supervision.backups.done_as_root",
    "image prune": "sextant._cluster.images.open_build_cache",
    "node remove worker": "sextant._cluster.ha.node_removal.remove_worker",
    "member remove cp2": "sextant._cluster.ha.removal.remove_control_plane",
    "dev --delete --volumes": "sextant._tools.cli.commands.dev._options",
    "changes --purge": "sextant._tools.cli.kubectl.session.run",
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
    monkeypatch.setattr("sextant._tools.cli.commands.node.supervisor_pid", lambda _: 1)
    monkeypatch.setattr("sextant._cluster.ha.member.load_member", lambda _: SimpleNamespace())
    monkeypatch.setattr(DELETING_STEPS[request.param], reach)
    return request.param.split()


@pytest.mark.parametrize("answer", ["n", ""])
def test_nothing_is_deleted_without_a_yes(cli, command, answer):
    with answering(answer) as shown:
        assert cli(*command).code == exit_codes.INTERRUPTED
        assert shown().endswith("[y/N] ")


@pytest.mark.parametrize("piped", ["n\n", "y\n", ""])
def test_without_a_terminal_it_refuses_and_names_the_flag(cli, command, monkeypatch, piped):
    monkeypatch.setattr(sys, "stdin", io.StringIO(piped))
    refused = cli(*command)
    assert (refused.code, "add --yes" in refused.err) == (exit_codes.USAGE, True)


def test_it_goes_on_after_a_yes_or_the_flag(cli, command):
    with answering("y"), pytest.raises(ReachedError):
        cli(*command)
    with pytest.raises(ReachedError):
        cli(*command, "-y")


def test_forget_needs_a_yes(cli, layout):
    assert cli("forget").code == exit_codes.USAGE
    with answering("n"):
        assert cli("forget").code == exit_codes.INTERRUPTED
    assert layout.cluster_file.exists()
    assert cli("forget", "-y").code == exit_codes.OK
    assert not layout.cluster_file.exists()


@pytest.mark.usefixtures("layout")
def test_a_guessed_subcommand_of_backup_is_no_archive(cli, monkeypatch):
    monkeypatch.setattr("sextant._cluster.supervision.backups.require_stopped", reach)
    assert cli("backup", "list").code == exit_codes.USAGE
    with pytest.raises(ReachedError):
        cli("backup", "./list")


ASKING_UNDER_A_LOOP = """
import asyncio
from sextant._shared.foundation.consent import require_consent
async def main():
    require_consent("Go on?", yes=False, subject="")
asyncio.run(main())
"""


@pytest.mark.slow
def test_ctrl_c_ends_a_question_under_an_event_loop():
    with (
        terminal_pair() as (keyboard, terminal),
        subprocess.Popen([sys.executable, "-c", ASKING_UNDER_A_LOOP], stdin=terminal, stderr=subprocess.PIPE) as child,
    ):
        assert keyboard.read(100) == b"Go on? [y/N] "
        until(lambda: Path(f"/proc/{child.pid}/stat").read_text().split()[2] == "S")
        child.send_signal(signal.SIGINT)
        assert child.communicate(timeout=30)[1].endswith(b"Abort\n")

"""What ``up`` does to a cluster that runs."""

from unittest.mock import MagicMock

import pytest

from sextant._cluster import outbound
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, SupervisorLock, save_settings
from sextant._cluster.supervision import startup
from sextant._cluster.supervision.running_code import declare_code
from sextant._cluster.upgrade import restart, standby_dns
from sextant._tools.cli.commands.up import up
from tests.support.cli_runner import CliRunner

pytestmark = pytest.mark.slow

RUNNING = ClusterSettings(node=False, without=("node",))


@pytest.fixture
def layout(tmp_path, monkeypatch):
    layout = Layout(tmp_path).create()
    save_settings(layout, RUNNING)
    declare_code(layout)
    assert SupervisorLock(layout.supervisor_lock).acquire()
    monkeypatch.setattr(startup, "join_running", lambda _layout: 0)
    monkeypatch.setattr(standby_dns, "standby_dns", MagicMock())
    return layout


@pytest.mark.parametrize(
    ("flags", "restarts"),
    [
        ("--port 7443", False),
        ("--only control-plane", False),
        ("--disable network-policy", False),
        ("--port 7443 --restart", True),
        ("--with registry", True),
    ],
)
def test_flags_that_left_a_running_cluster_alone_still_do(layout, monkeypatch, flags, restarts):
    start = MagicMock(return_value=True)
    monkeypatch.setattr(restart, "_start_with", start)
    result = CliRunner().invoke(up, [*flags.split(), "--data-dir", str(layout.root)])
    assert (result.exit_code, start.called) == (0, restarts), result.output
    assert ("keeps its settings: add --restart" in result.output) != restarts


@pytest.mark.parametrize("before", ["2000", None])
def test_a_failed_restart_takes_back_the_variables_that_it_saved(layout, monkeypatch, before):
    name = "ETCD_ELECTION_TIMEOUT"
    tried = []

    def start(layout, _settings):
        tried.append(outbound.load(layout).get(name))
        return tried[-1] == before

    monkeypatch.setattr(restart, "_start_with", start)
    monkeypatch.setenv(name, before or "")
    outbound.save(layout)
    monkeypatch.setenv(name, "5s")
    assert restart.restart_systems(layout, RUNNING, RUNNING) == 1
    assert tried == ["5s", before]

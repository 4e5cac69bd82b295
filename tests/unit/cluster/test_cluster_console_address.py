"""Which kubeconfigs ``sextant console`` and ``sextant why`` take for those of the local cluster."""

from unittest.mock import Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, SupervisorLock, save_settings
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.stored_telemetry import CLUSTER_EXPLORER
from sextant._tools.cli.commands.console import _local_sources, console
from sextant._tools.cli.kubectl import why
from sextant._tools.project.builds.toolbox import _settings_for
from tests.support.cli_runner import CliRunner

SHARED = ClusterSettings(ha=True, store="etcd://127.0.0.1:2379", advertise_address="192.0.2.1")


@pytest.mark.parametrize(
    ("settings", "port", "is_local"),
    [(SHARED, 6444, True), (SHARED, 6443, True), (SHARED, 6445, False), (ClusterSettings(), 6444, False)],
)
def test_the_balancer_leads_to_the_local_console_and_node(tmp_path, settings, port, is_local):
    layout, server = Layout(tmp_path).create(), f"https://127.0.0.1:{port}"
    save_settings(layout, settings)
    assert SupervisorLock(layout.supervisor_lock).acquire()
    sources, has_console = _local_sources(layout, ClientConfig(server))
    assert (has_console, {"prometheus", "traces"} <= sources.keys()) == (is_local, is_local)
    assert (_settings_for(layout, server) == settings) == is_local


@pytest.mark.parametrize(("displaced", "prometheus"), [((), "http://127.0.0.1:9090"), (("metrics",), None)])
def test_why_reads_the_metrics_of_the_kubeconfigs_own_cluster(tmp_path, monkeypatch, displaced, prometheus):
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "default"))
    layout, settings = Layout(tmp_path / "other").create(), ClusterSettings(displaced=displaced)
    save_settings(layout, settings)
    session = Mock(kubeconfigs=[layout.kubeconfig], server=settings.server_url)
    assert why._local_sources(session) == {}
    assert SupervisorLock(layout.supervisor_lock).acquire()
    sources = why._local_sources(session)
    assert (sources.get("prometheus"), sources["traces"]) == (prometheus, CLUSTER_EXPLORER)


@pytest.mark.parametrize("flag", ["--mesh", "--prometheus"])
def test_a_source_that_no_view_reads_is_warned_of(tmp_path, flag):
    words = [flag, "http://127.0.0.1:1", "--kubeconfig", str(tmp_path / "missing"), "--data-dir", str(tmp_path)]
    assert ("warning: --mesh changes no view" in CliRunner().invoke(console, words).output) == (flag == "--mesh")

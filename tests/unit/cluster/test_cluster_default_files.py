"""The default metrics.yaml and telemetry.yaml follow the release and the cluster's settings until they are edited."""

import json

import pytest

from sextant._cluster.confinement.configured import needs_of
from sextant._cluster.defaults import config_files
from sextant._cluster.layout import POD_LOGS_FILE, Layout
from sextant._cluster.migrations import migrate_data_directory
from sextant._cluster.pod_logs import pod_logs_configuration, pod_logs_warning
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.systems import SYSTEMS
from tests.support.recordings import root_of, unpack


def put_recorded_defaults(version, layout):
    """Give the data directory the default files that a release wrote, without the recorder's rule file."""
    recorded = layout.root.parent / "recorded"
    recorded.mkdir()
    unpack(version, recorded)
    for name in ("telemetry.yaml", "metrics.yaml"):
        text = (recorded / "data" / name).read_text().replace(f"{root_of(version)}/before.yml, ", "")
        (layout.root / name).write_text(text.replace(f"{root_of(version)}/data", str(layout.root).replace("$", "$$")))
    migrate_data_directory(layout)


@pytest.fixture
def layout(tmp_path):
    layout = Layout(tmp_path / "data $1").create()
    save_settings(layout, ClusterSettings(node=True))
    return layout


def test_an_unedited_file_follows_the_settings_and_an_edited_one_stays(layout):
    file = config_files.telemetry_configuration(layout)
    assert "exporters: [otlp_http/metrics]" in file.read_text()
    save_settings(layout, ClusterSettings(node=False, without=("metrics",)))
    text = config_files.telemetry_configuration(layout).read_text()
    assert "exporters: [debug]" in text
    assert "k8s_attributes" not in text

    file.write_text(edited := text.replace("512", "64"))
    save_settings(layout, ClusterSettings(node=True))
    assert config_files.telemetry_configuration(layout).read_text() == edited


def test_the_default_collector_is_not_given_the_users_kubeconfig(layout, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", "/admin.conf")
    file = config_files.telemetry_configuration(layout)
    assert needs_of(file, layout.root, system="telemetry").read == {layout.run / "credentials/telemetry/kubeconfig"}
    file.write_text("processors: {k8s_attributes: {auth_type: kubeConfig}}")
    assert list(map(str, needs_of(file, layout.root, system="telemetry").read)) == ["/admin.conf"]


@pytest.mark.slow
def test_the_defaults_of_the_second_release_are_replaced(layout):
    put_recorded_defaults("0.1.0-second", layout)
    assert "otlp_http/metrics" not in (layout.root / "telemetry.yaml").read_text()
    assert "otlp_http/metrics" in config_files.telemetry_configuration(layout).read_text()
    assert "promote_resource_attributes" in config_files.metrics_configuration(layout).read_text()


@pytest.mark.slow
def test_a_released_collector_verifies_senders_also_if_it_was_edited(layout):
    put_recorded_defaults("0.1.0-third", layout)
    file, settings = layout.root / "telemetry.yaml", ClusterSettings()
    released = file.read_text()
    assert "verify_senders" not in released
    assert "verify_senders" in config_files.telemetry_configuration(layout).read_text()
    assert config_files.verification_flags(layout) == []

    file.write_text(edited := released.replace("limit_mib: 512", "limit_mib: 64  # verify_senders"))
    assert config_files.telemetry_configuration(layout).read_text() == edited
    (telemetry,) = (system for system in SYSTEMS if system.name == "telemetry")
    added = json.loads(telemetry.command(layout)[-1].removeprefix("yaml:"))
    ((name, processor),) = added["processors"].items()
    assert "127.0.0.0/8" in processor["verify_senders"]["trusted"]
    firsts = {signal: one["processors"][:2] for signal, one in added["service"]["pipelines"].items()}
    assert firsts == {signal: [name, "memory_limiter"] for signal in ("traces", "metrics", "logs")}
    assert config_files.telemetry_warning(layout, settings) == ""

    file.write_text("service: ${file:service.yaml}")
    assert "write the pipelines out" in config_files.telemetry_warning(layout, settings)
    assert config_files.telemetry_warning(layout, ClusterSettings(without=("telemetry",))) == ""


def test_pods_output_is_configured_beside_an_edited_file_and_can_be_turned_off(layout):
    def generated(**settings):
        path = pod_logs_configuration(layout, ClusterSettings(node_name="n", **settings))
        return path and json.loads(path.read_text())

    file = config_files.telemetry_configuration(layout)
    file.write_text(edited := file.read_text().replace("explorer", "explorer/mine"))
    assert generated()["service"]["pipelines"]["logs/pod_logs"]["exporters"] == ["explorer/mine"]
    assert needs_of(layout.root / POD_LOGS_FILE, layout.root, system="telemetry").read == {
        layout.logs / "pods",
        layout.run / "credentials/telemetry/kubeconfig",
    }
    assert list(generated(disabled=("pod-logs",))) == ["receivers", "exporters"]
    save_settings(Layout(layout.further_nodes / "2").create(), ClusterSettings(node_name="n-2"))
    assert generated(nodes=2)["receivers"]["pod_logs"]["local_nodes"] == ["n", "n-2"]
    assert generated(node=False, advertise_address="192.0.2.1")["receivers"]["pod_logs"]["local_nodes"] == []
    assert pod_logs_warning(layout, ClusterSettings()) == ""

    file.write_text(edited.replace("[explorer/mine]", "[debug]"))
    assert (generated(), (layout.root / POD_LOGS_FILE).exists()) == (None, False)
    assert "pods' output is not stored" in pod_logs_warning(layout, ClusterSettings())
    assert pod_logs_warning(layout, ClusterSettings(disabled=("pod-logs",))) == ""


@pytest.mark.parametrize(("without", "name"), [((), "run/credentials/metrics/"), (("control-plane",), "")])
def test_pods_are_discovered_with_the_metrics_servers_own_kubeconfig_if_it_gets_one(layout, without, name):
    save_settings(layout, ClusterSettings(without=without))
    next(system for system in SYSTEMS if system.name == "metrics").command(layout)
    assert f"kubeconfig_file: {name}kubeconfig\n" in (layout.root / "metrics.yaml").read_text()


@pytest.mark.parametrize(("removed", "is_hidden"), [("", False), (", k8s_attributes", True)])
def test_java_agents_are_hidden_unless_the_collector_looks_up_their_pods(layout, removed, is_hidden):
    save_settings(layout, ClusterSettings())
    file = config_files.telemetry_configuration(layout)
    file.write_text(file.read_text().replace(removed, "", 1))
    generated = json.loads(pod_logs_configuration(layout, ClusterSettings()).read_text())
    assert generated["exporters"]["explorer"].get("hide_java_agents", False) == is_hidden

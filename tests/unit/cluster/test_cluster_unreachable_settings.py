"""A settings file that is a link to nowhere, or is behind a closed folder, does not count as absent."""

import sys

import pytest

from sextant._cluster import outbound
from sextant._cluster.confinement.profile import load_overrides, profile_of
from sextant._cluster.defaults.config_files import write_default_retention
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import FurtherNode, write_node
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision.backup_schedule import backup_metrics, read_schedule
from sextant._cluster.supervision.preflight import require_valid_files
from sextant._cluster.systems import systems
from sextant._cluster.wiring import nodeconfig
from sextant._shared.foundation.config import ConfigError
from sextant._shared.images.remote.hosts import hosts_of
from sextant._systems.kubernetes.apiserver.history.config import read_history_config
from sextant._tools.cli.main import main
from tests.support.other_user import locked_out_of, public_folder

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="a node needs Linux")]

READERS = {
    "runtime.toml": nodeconfig.runtime_config,
    "kubelet.yaml": nodeconfig.kubelet_configuration,
    "backup.yaml": read_schedule,
    "history.yaml": lambda layout: read_history_config(layout.root / "history.yaml"),
    "confinement.yaml": load_overrides,
    "outbound.json": outbound.load,
    "mesh/config.yaml": lambda layout: profile_of(system("mesh"), layout),
    "certs.d/docker.io": lambda layout: hosts_of("docker.io", [layout.root / "certs.d"], plain_http=False),
}


@pytest.fixture
def layout(tmp_path):
    made = Layout(tmp_path / "data").create()
    save_settings(made, ClusterSettings(node_name="n"))
    return made


def system(name):
    return next(one for one in systems() if one.name == name)


def dangling(layout, name):
    (link := layout.root / name).parent.mkdir(exist_ok=True)
    link.symlink_to(layout.root.parent / "away")
    return link


@pytest.mark.parametrize("name", READERS)
def test_a_dangling_link_is_an_invalid_file(layout, name):
    dangling(layout, name)
    with pytest.raises(ConfigError, match=f"{name}.* is a link to .*away, which does not exist"):
        READERS[name](layout)
    assert not (layout.root.parent / "away").exists()


@pytest.mark.parametrize("name", ["runtime.toml", "kubelet.yaml", "backup.yaml", "history.yaml", "confinement.yaml"])
def test_it_stops_a_restart_and_an_upgrade(layout, name):
    dangling(layout, name)
    with pytest.raises(ConfigError, match=name):
        require_valid_files(layout, ClusterSettings())


@pytest.mark.parametrize(
    "name", ["registry", "policies", "inference", "pipelines", "mesh", "telemetry", "metrics", "alertmanager"]
)
def test_a_system_is_given_the_link_and_no_default_takes_its_place(layout, name):
    link = dangling(layout, system(name).configuration(layout).relative_to(layout.root))
    assert str(link) in " ".join(system(name).command(layout))
    layout.cluster_file.unlink()
    write_default_retention(layout)
    assert (link.is_symlink(), link.exists()) == (True, False)


def test_the_schedule_counts_as_failing(layout):
    dangling(layout, "backup.yaml")
    assert "sextant_backup_last_attempt_failed 1" in "\n".join(backup_metrics(layout))


def test_a_further_node_follows_the_first_nodes_files(layout):
    further = Layout(layout.further_nodes / "2")
    write_node(layout, FurtherNode(further, ClusterSettings(node_name="n-2", node_number=2)))
    for name in ("runtime.toml", "kubelet.yaml"):
        READERS[name](further)
        dangling(layout, name)
        with pytest.raises(ConfigError, match=name):
            READERS[name](further)


@pytest.mark.parametrize(
    "command",
    [
        "down --data-dir {top}/closed/data",
        "forget --yes --data-dir {top}/closed/data",
        "snapshot list --data-dir {top}/closed/data",
        "status --data-dir {top}/closed/data",
        "backup {top}/b.tar --data-dir {top}/closed/data",
        "mesh validate -f {top}",
        "mesh analyze --use-kube=false {top}",
        "image sbom {top}",
    ],
)
def test_a_closed_folder_fails_the_command(command, capsys, monkeypatch):
    def run():
        with pytest.raises(SystemExit) as ended:
            main(command.format(top=top).split())
        return ended.value.code, capsys.readouterr().err

    with public_folder() as top:
        monkeypatch.setenv("KUBECONFIG", str(top / "none"))
        (top / "closed").mkdir()
        (top / "a.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")
        run()  # it imports what the other user may be unable to read
        with locked_out_of(top / "closed"):
            code, said = run()
    assert code == 1, said
    assert f"Permission denied: '{top}/closed" in said


def test_a_dangling_manifest_is_not_left_out(tmp_path, capsys):
    (tmp_path / "policy.yaml").symlink_to("away")
    with pytest.raises(SystemExit, match="1"):
        main(["mesh", "validate", "-f", str(tmp_path)])
    assert 'policy.yaml" cannot be read: it is a link to away' in capsys.readouterr().err

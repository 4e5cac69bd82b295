"""What a machine keeps when it joins again, and the advice for one that has to leave first."""

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, save_settings
from sextant._cluster.supervision.backups import require_vacant
from sextant._shared.foundation.errors import SextantError

WORKER = ClusterSettings(joined="https://192.0.2.1:6443", advertise_address="192.0.2.2", node_name="n2")


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


@pytest.mark.parametrize(
    ("flags", "address", "changes"),
    [
        ([], "192.0.2.2", {}),
        (["--node-name", "n3"], "192.0.2.2", {"node_name": "n3"}),
        ([], "192.0.2.9", {"advertise_address": "192.0.2.9", "node_ip": ""}),
    ],
)
def test_a_worker_that_joins_again_keeps_its_settings(cli, layout, monkeypatch, flags, address, changes):
    for name, result in {
        "_tools.cli.commands.join.os.geteuid": 0,
        "_tools.cli.commands.join.local_addresses": {address},
        "_tools.cli.commands.join.source_address": "192.0.2.9",
        "_cluster.supervision.preflight.can_run_node": True,
        "_cluster.supervision.preflight.require_node": None,
        "_cluster.supervision.preflight.require_ports": None,
        "_cluster.supervision.host_checks.warn_of_host_conflicts": None,
        "_cluster.supervision.startup.start_detached": 0,
    }.items():
        monkeypatch.setattr(f"sextant.{name}", lambda *_, result=result: result)
    monkeypatch.setattr("sextant._cluster.wiring.join.enrol", AsyncMock(side_effect=lambda _, settings, *__: settings))
    saved = replace(WORKER, mtu=1300, node_ip="192.0.2.2", port=7443, kubelet_port=11250, publish="192.0.2.3")
    save_settings(layout, saved)
    words = ["192.0.2.1:6443", "--token", "a.b", "--discovery-token-ca-cert-hash", "sha256:0", *flags]
    assert cli("join", *words, "--data-dir", layout.root).code == 0
    assert load_settings(layout) == replace(saved, **changes)


def test_advice_to_forget_names_the_volumes(cli, layout, monkeypatch):
    monkeypatch.setattr("sextant._cluster.ha.removal.remove_control_plane", AsyncMock(return_value="cp2"))
    assert "deletes the machine's volumes" in cli("member", "remove", "-y", "cp2", "--data-dir", layout.root).err
    save_settings(layout, WORKER)
    (layout.store / "1.log").touch()
    with pytest.raises(SextantError, match="deletes the machine's volumes"):
        require_vacant(layout)

"""Certificates of a joined machine."""

from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring import join
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.wire.http.messages import TransportError


async def test_a_renewal_without_the_api_is_only_put_off(tmp_path: Path, monkeypatch, caplog) -> None:
    async def refuse(*_) -> None:
        raise TransportError("connection refused", sent=False)

    layout = Layout(tmp_path).create()
    write(node_kubeconfig(layout), single_user("https://127.0.0.1", "node", b"ca", b"certificate", b"key"))
    monkeypatch.setattr(join, "renewal_time", lambda _: 0)
    monkeypatch.setattr(join, "_certify", refuse)
    assert not await join._renew_if_due(layout, ClusterSettings())
    assert "connection refused" in caplog.text

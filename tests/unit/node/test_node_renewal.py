"""Certificates of a joined machine."""

from pathlib import Path

from sextant.cli.cluster import ClusterSettings
from sextant.cli.layout import Layout
from sextant.cli.wiring import joining
from sextant.cli.wiring.identity import node_kubeconfig
from sextant.client.kubeconfig import single_user, write
from sextant.wire.http.messages import TransportError


async def test_a_renewal_without_the_api_is_only_put_off(tmp_path: Path, monkeypatch, caplog) -> None:
    async def refuse(*_) -> None:
        raise TransportError("connection refused", sent=False)

    layout = Layout(tmp_path).create()
    write(node_kubeconfig(layout), single_user("https://127.0.0.1", "node", b"ca", b"certificate", b"key"))
    monkeypatch.setattr(joining, "renewal_time", lambda _: 0)
    monkeypatch.setattr(joining, "_certify", refuse)
    assert not await joining._renew_if_due(layout, ClusterSettings())
    assert "connection refused" in caplog.text

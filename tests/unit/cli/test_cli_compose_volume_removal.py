"""``down -v`` says "Removed" once the node has deleted the data, which it shows by deleting the PersistentVolume."""

from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant.cli._compose import removing
from sextant.dev._services import removal

CLAIM = {"metadata": {"name": "shop-data"}, "spec": {"volumeName": "pvc-1"}}


@pytest.mark.parametrize(
    ("policy", "lifetime", "status", "is_left"),
    [("Delete", 3, "Removed", False), ("Delete", 10**6, "Removing", True), ("Retain", 10**6, "Removed", True)],
)
async def test_a_volume_is_removed_when_its_data_is(monkeypatch, policy, lifetime, status, is_left):
    clock = SimpleNamespace(monotonic=count().__next__, sleep=AsyncMock())

    def volume(*_):
        return {"spec": {"persistentVolumeReclaimPolicy": policy}} if clock.sleep.await_count < lifetime else None

    monkeypatch.setattr(removal, "find", AsyncMock(side_effect=volume))
    monkeypatch.setattr(removal.Remover, "own", AsyncMock(return_value=[CLAIM]))
    monkeypatch.setattr(removal.Remover, "remove_claim", AsyncMock(return_value=True))
    definition = SimpleNamespace(
        name="shop",
        services={"db": {"volumes": [{"type": "volume", "source": "data"}]}},
        model=SimpleNamespace(document={"volumes": {"data": {"name": "shop_data"}}}),
    )
    events = []
    output = Mock(event=lambda *words: events.append((*words, bool(volume()))))
    session = Mock(client=Mock(clock=clock), place=("shop", "default"), definition=definition, output=output)
    await removing._remove_volumes(session, ())
    assert events == [("Volume", "shop_data", status, is_left)]
    assert output.warn.called == (status == "Removing")

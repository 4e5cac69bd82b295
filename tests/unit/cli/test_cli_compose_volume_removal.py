"""``down -v`` says "Removed" once the node has deleted the data, which it shows by deleting the PersistentVolume."""

from contextlib import nullcontext
from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._tools.compose.cluster import removal
from sextant._tools.compose.link import volumes
from sextant._tools.compose.workloads import removing
from sextant._tools.project.records import Record

CLAIM = {"metadata": {"name": "shop-data"}, "spec": {"volumeName": "pvc-1"}}

pytestmark = pytest.mark.parametrize(
    ("policy", "lifetime", "fails", "is_left"),
    [("Delete", 3, False, False), ("Delete", 10**6, True, True), ("Retain", 10**6, False, True)],
)


@pytest.fixture
def cluster(monkeypatch, policy, lifetime):
    clock = SimpleNamespace(monotonic=count().__next__, sleep=AsyncMock())

    def volume(*_):
        return {"spec": {"persistentVolumeReclaimPolicy": policy}} if clock.sleep.await_count < lifetime else None

    monkeypatch.setattr(removal, "find", AsyncMock(side_effect=volume))
    monkeypatch.setattr(removal.Remover, "own", AsyncMock(return_value=[CLAIM]))
    monkeypatch.setattr(removal.Remover, "remove_claim", AsyncMock(return_value=True))
    return SimpleNamespace(client=Mock(clock=clock), has_volume=lambda: bool(volume()))


def outcome(fails):
    return pytest.raises(SextantError, match=r"not deleted yet.*pv pvc-1") if fails else nullcontext()


async def test_a_volume_is_removed_when_its_data_is(cluster, fails, is_left):
    definition = SimpleNamespace(
        name="shop",
        services={"db": {"volumes": [{"type": "volume", "source": "data"}]}},
        model=SimpleNamespace(document={"volumes": {"data": {"name": "shop_data"}}}),
    )
    events = []
    output = Mock(event=lambda *words: events.append((*words, cluster.has_volume())))
    session = Mock(client=cluster.client, place=("shop", "default"), definition=definition, output=output)
    with outcome(fails):
        await removing._remove_volumes(session, ())
    assert events == [("Volume", "shop_data", "Removing" if fails else "Removed", is_left)]


async def test_docker_volume_rm_waits_for_the_data_too(cluster, fails, is_left):
    volume = volumes._Volume(Record("shop", "default"), CLAIM, is_used=False)
    with outcome(fails):
        await volumes._remove(Mock(client=cluster.client), volume)
    assert cluster.has_volume() == is_left

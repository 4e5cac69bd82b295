"""What the store of containers does after a write whose reply was lost."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.objects import Records
from sextant._systems.containers.docker.store.service import ContainerStore


def new_store(directory, tasks):
    client = AsyncMock()
    daemon = Mock(client=client, clock=SystemClock(), directory=directory, spawn=lambda work, _: tasks.append(work))
    daemon.metadata.state.sandboxes = {}
    return ContainerStore(daemon), client


async def test_the_record_of_a_failed_create_is_deleted(tmp_path):
    tasks = []
    store, client = new_store(tmp_path, tasks)
    client.create.side_effect = TimeoutError
    with pytest.raises(TimeoutError):
        await store.add(Container("1", "web", 0, "", {}, {}))
    await asyncio.gather(*tasks)
    assert client.delete.call_args.args[1] == client.create.call_args.args[1]["metadata"]["name"]


async def test_of_two_records_with_one_name_the_newer_keeps_it(tmp_path, monkeypatch):
    newer, older = Container("2", "web", 2, "", {}, {}), Container("1", "web", 1, "", {}, {})
    monkeypatch.setattr(Records, "load", AsyncMock(return_value=[newer, older]))
    store, _ = new_store(tmp_path, [])
    await store.load()
    assert (store.get("web"), store.get("web_1")) == (newer, older)

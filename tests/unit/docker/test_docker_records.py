"""How the engine writes the claims of images, and what a failed write of a record leaves."""

import asyncio
import json
import os
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.images.catalog import Claim
from sextant._systems.containers.docker.images.service import Images
from sextant._systems.containers.docker.model.decoding import convert
from sextant._systems.containers.docker.networks.catalog import Catalog
from sextant._systems.containers.docker.networks.network import NetworkRequest
from sextant._systems.containers.runtime.image.store import Image

IMAGE = Image(id="sha256:" + "a" * 64, manifest="sha256:" + "b" * 64, size=0, user="", chain_id="")


@pytest.fixture
def site(tmp_path):
    """An engine with one claimed image, and a container of it."""
    path = tmp_path / f"{IMAGE.id.replace(':', '-')}.json"
    node = Mock(claims=tmp_path, all=lambda: [IMAGE], find=lambda _: IMAGE, is_claimed=lambda _: path.exists())
    tasks = []
    daemon = Mock(directory=tmp_path, spawn=lambda work, _: tasks.append(asyncio.create_task(work)))
    daemon.metadata.images = node
    container = Container("1", "web", 0, IMAGE.id, {"Image": "web"}, {})
    images = Images(daemon, Mock(all=lambda: [container]))
    images.catalog.save(IMAGE, Claim())
    return SimpleNamespace(images=images, container=container, tasks=tasks, path=path)


async def test_the_containers_of_an_image_are_not_synced_on_the_event_loop(site, monkeypatch):
    threads = set()
    monkeypatch.setattr(os, "fsync", lambda _: threads.add(threading.current_thread()))
    site.images.register(site.container)
    await asyncio.gather(*site.tasks)
    assert json.loads(site.path.read_text())["containers"] == ["1"]
    await site.images.release(site.container)
    assert json.loads(site.path.read_text())["containers"] == []
    assert threads
    assert threading.current_thread() not in threads


async def test_a_write_in_a_thread_undoes_no_later_change(site):
    site.images.register(site.container)
    await SystemClock().sleep(0)
    site.images.catalog.save(IMAGE, Claim(containers={"1"}, tagged_at=5))
    await asyncio.gather(*site.tasks)
    assert json.loads(site.path.read_text())["taggedAt"] == 5
    release = asyncio.create_task(site.images.release(site.container))
    await SystemClock().sleep(0)
    site.images.catalog.forget(IMAGE)
    await release
    assert list(site.path.parent.iterdir()) == []


async def test_a_container_that_a_crash_has_left_out_of_a_claim_is_entered_again(site):
    await site.images.recover()
    assert json.loads(site.path.read_text())["containers"] == ["1"]


async def test_the_record_of_a_network_whose_reply_was_lost_is_deleted():
    tasks = []
    client = Mock(create=AsyncMock(side_effect=TimeoutError), delete=AsyncMock(), clock=SystemClock())
    daemon = Mock(client=client, clock=client.clock, now=int, spawn=lambda work, _: tasks.append(work))
    networks = Catalog(daemon, None, SimpleNamespace(cluster=[]), None)
    request = convert({"Name": "net", "IPAM": {"Config": [{"Subnet": "198.51.100.0/30"}]}}, NetworkRequest)
    with pytest.raises(TimeoutError):
        await networks.create(request)
    await asyncio.gather(*tasks)
    assert client.delete.call_args.args[1] == client.create.call_args.args[1]["metadata"]["name"]

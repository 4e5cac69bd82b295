"""The engine's move of a volume to a project's claim, with the real binder, when it is interrupted at any request."""

import asyncio
import itertools
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._systems.containers.docker.errors import ConflictError
from sextant._systems.containers.docker.model.extension import VolumeExtension
from sextant._systems.containers.docker.objects import NAMESPACE
from sextant._systems.containers.docker.volumes.catalog import Catalog

pytestmark = pytest.mark.ci

LABELS = {"moved": "yes"}


class Killed(BaseException):
    """The end of the engine's process, which no handler of errors sees."""


class FailingClient:
    """A client that raises ``failure`` in place of one write, after ``writes_left`` others."""

    def __init__(self, client):
        self._client = client
        self.writes_left, self.failure = -1, Killed

    def __getattr__(self, name):
        if name in ("create", "update", "apply", "patch", "delete"):
            self.writes_left -= 1
            if self.writes_left == -1:
                raise self.failure
        return getattr(self._client, name)


class Site:
    def __init__(self, world, folder):
        self.world, self.folder = world, folder
        self.client = FailingClient(world.client)
        self.errors = []
        self.tasks = TaskSet(self.errors.append)

    async def start_engine(self):
        await self.tasks.cancel()
        self.tasks = TaskSet(self.errors.append)
        daemon = Mock(client=self.client, clock=self.client.clock, directory=self.folder, now=int)
        daemon.node = SimpleNamespace(name="node-1", data_dir=self.folder)
        daemon.spawn = lambda work, name: self.tasks.spawn(work, name=name)
        daemon.shield = lambda work: asyncio.shield(self.tasks.create(work, name="request"))
        self.catalog = Catalog(daemon, self.folder / "tmpfs")
        await self.catalog.load()

    async def create(self, name):
        """Create a client's volume with a file, and return the extension that gives it to a project."""
        volume = await self.catalog.create(name, "", None, None)
        (self.catalog.directory(volume) / "rows").write_text(name)
        return VolumeExtension("default", "shop", claim=name, claim_labels={PROJECT_LABEL: "shop"})

    async def assert_moved(self, name, policy="Delete"):
        volume = self.catalog.get(name)
        assert (volume.namespace, volume.claim, volume.labels) == ("default", name, LABELS)
        assert (self.catalog.directory(volume) / "rows").read_text() == name
        claim = await self.world.get(r.PERSISTENTVOLUMECLAIMS, name, "default")
        assert claim["status"]["phase"] == "Bound"
        persistent = await self.world.get(r.PERSISTENTVOLUMES, claim["spec"]["volumeName"])
        assert persistent["spec"]["persistentVolumeReclaimPolicy"] == policy

    async def engine_claims(self):
        claims = await self.world.items(r.PERSISTENTVOLUMECLAIMS, NAMESPACE)
        return [meta.name(claim) for claim in claims if not meta.deletion_timestamp(claim)]


@pytest.fixture
async def site(world, tmp_path):
    labels, annotations = {"kubernetes.io/hostname": "node-1"}, {"sextant.dev/volumes": str(tmp_path / "volumes")}
    node = {"metadata": {"name": "node-1", "labels": labels, "annotations": annotations}}
    await world.client.create(r.NODES, node)
    (tmp_path / "engine").mkdir()
    site = Site(world, tmp_path / "engine")
    await site.start_engine()
    yield site
    await site.tasks.cancel()
    assert site.errors == []


@pytest.mark.parametrize("policy", ["Delete", "Retain"])
async def test_the_next_start_finishes_a_move_that_was_killed_at_any_write(site, policy):
    for writes in itertools.count(1):
        name = f"data-{writes}"
        extension = await site.create(name)
        patch = {"spec": {"persistentVolumeReclaimPolicy": policy}}
        await site.client.patch(r.PERSISTENTVOLUMES, site.catalog.get(name).claim, patch)
        site.client.writes_left = writes
        try:
            await site.catalog.move(name, LABELS, extension)
            break
        except Killed:
            await site.start_engine()
        await site.assert_moved(name, policy)
        assert len(site.catalog.volumes) == writes
        assert await site.engine_claims() == []
    assert writes > 5


async def test_a_move_goes_on_after_a_request_has_timed_out(site):
    async def has_moved():
        return not await site.engine_claims()

    extension = await site.create("data")
    site.client.writes_left, site.client.failure = 3, TimeoutError
    with pytest.raises(TimeoutError):
        await site.catalog.move("data", LABELS, extension)
    await site.world.until(has_moved, 20)
    await site.assert_moved("data")


@pytest.mark.parametrize(("namespace", "refusal"), [("default", ConflictError), ("missing", StatusError)])
async def test_a_move_that_was_refused_is_not_resumed(site, namespace, refusal):
    await site.create("data")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": "other"}
    await site.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "data"}, "spec": spec}, "default")
    with pytest.raises(refusal):
        await site.catalog.move("data", LABELS, VolumeExtension(namespace, "shop", claim="data"))
    await site.client.create(r.NAMESPACES, {"metadata": {"name": "missing"}})
    await site.client.delete(r.PERSISTENTVOLUMECLAIMS, "data", "default")
    await site.start_engine()
    assert site.catalog.get("data").namespace == NAMESPACE

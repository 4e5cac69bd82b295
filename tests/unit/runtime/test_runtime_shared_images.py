"""Two runtimes with one image store: the owner's and a borrower's, each behind its CRI ImageService."""

import asyncio
import io
import json
import tarfile
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from sextant._shared.cri.server import cri_server
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.config import ImageSharing
from sextant._systems.containers.runtime.cri.endpoint import Endpoint
from sextant._systems.containers.runtime.cri.image_service import BorrowedImageService, ImageService
from sextant._systems.containers.runtime.errors import CRIError, FailedPreconditionError, UnavailableError
from sextant._systems.containers.runtime.image.sharing import BorrowedImageStore, LentImageStore
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.pods.state import Container, State
from sextant._systems.containers.runtime.system.records import RecordStore
from tests.support.registry_mocks import mock_registry

pytestmark = pytest.mark.slow

NAME = "test.local/app:1"
NAMED = {"image": {"image": NAME}}


def runtime(directory, name, other):
    root, owner, platform, clock = directory / name, directory / "one", host_platform(), SystemClock()
    kind, service = (LentImageStore, ImageService) if root == owner else (BorrowedImageStore, BorrowedImageService)
    content = ContentStore(owner / "content")
    snapshotter = Snapshotter(root / "snapshots", use_overlay=False, layers=owner / "snapshots")
    sharing = ImageSharing(owner, directory / "cri.sock", {other: directory / other})
    images = kind(sharing, RecordStore(owner / "images", is_durable=False), content, snapshotter, platform)
    parts = {"images": images, "content": content, "snapshotter": snapshotter, "state": State(root)}
    transfer = Transfer(images, content, platform, clock, ())
    return SimpleNamespace(cri=service(**parts, transfer=transfer, host=platform, clock=clock), **parts)


@asynccontextmanager
async def sharing_runtimes(directory):
    """Yield the owner, which has an image of two layers, and the borrower."""
    owner, borrower = runtime(directory, "one", "two"), runtime(directory, "two", "one")
    endpoint = Endpoint(None, owner.cri)
    server = cri_server(endpoint, directory / "cri.sock")
    layers = [write_layer({name: FileEntry(name.encode())}) for name in ("lower", "upper")]
    write_archive(directory / "app.tar", layers, name=NAME, config={})
    async with StandaloneHost("runtime") as host:
        endpoint.run_in(host)
        await server.start(host)
        try:
            await borrower.cri.ImportImage({"path": str(directory / "app.tar")})
            yield owner, borrower
        finally:
            await server.stop()


@pytest.mark.root
async def test_an_image_is_stored_once_and_its_layers_stay_below_a_borrowers_snapshot(tmp_path):
    async with sharing_runtimes(tmp_path) as (owner, borrower):
        assert await borrower.cri.ListImages({}) == await owner.cri.ListImages({})
        top = await borrower.images.unpack(borrower.images.get(NAME))
        assert list((tmp_path / "two/snapshots").iterdir()) == []
        rootfs = borrower.snapshotter.prepare("container", top)
        assert sorted(path.read_text() for path in rootfs.iterdir()) == ["lower", "upper"]

        await owner.cri.RemoveImage(NAMED)
        assert await borrower.cri.ImageStatus(NAMED) == {}
        assert len(owner.snapshotter.all()) == 2
        restarted = runtime(tmp_path, "two", "one")
        assert restarted.snapshotter.get("container").parent == top

        restarted.snapshotter.remove("container")
        owner.images.collect()
        assert owner.snapshotter.all() == []


async def test_no_node_removes_an_image_that_another_uses(tmp_path):
    async with sharing_runtimes(tmp_path) as (owner, borrower):
        container = Container("c" * 64, "sandbox", {}, owner.images.get(NAME).id, 0)
        for user, node, remover in ((borrower, "two", owner), (owner, "one", borrower)):
            user.state.save(container)
            with pytest.raises(FailedPreconditionError, match=f"{NAME} is shared, and a container on node {node}"):
                await remover.cri.RemoveImage(NAMED)
            (tmp_path / node / "state/containers" / f"{container.id}.json").unlink()
        await borrower.cri.RemoveImage(NAMED)
        assert owner.images.all() == list(owner.content.digests()) == []


async def test_a_borrowers_lease_holds_off_the_owners_collection(tmp_path):
    async with sharing_runtimes(tmp_path) as (owner, borrower):
        async with borrower.images.lease():
            await owner.cri.RemoveImage(NAMED)
            assert len(owner.snapshotter.all()) == 2
        owner.images.collect()
        assert owner.snapshotter.all() == []


async def test_calls_are_answered_while_a_removed_images_layers_are_deleted(tmp_path, monkeypatch):
    loop, listings = asyncio.get_running_loop(), []
    async with sharing_runtimes(tmp_path) as (owner, _):

        def remove_slowly(directory):
            listings.append(asyncio.run_coroutine_threadsafe(owner.cri.ListImages({}), loop).result(20))
            remove_tree(directory)

        await owner.images.unpack(owner.images.get(NAME))
        monkeypatch.setattr("sextant._systems.containers.runtime.image.store.remove_tree", remove_slowly)
        await owner.cri.RemoveImage(NAMED)
        assert [listing["images"] for listing in listings] == [[], []]
        assert list(owner.snapshotter.directory.iterdir()) == []


async def test_a_plugins_own_removal_of_snapshots_is_used(tmp_path):
    removed = []

    class Recording(Snapshotter):
        def remove(self, key):
            removed.append(key)
            super().remove(key)

    async with sharing_runtimes(tmp_path) as (owner, _):
        await owner.images.unpack(owner.images.get(NAME))
        owner.snapshotter.__class__ = Recording
        await owner.cri.RemoveImage(NAMED)
        assert (len(removed), owner.snapshotter.all()) == (2, [])


async def test_the_owner_pulls_and_unpacks_for_a_borrower(tmp_path):
    async with sharing_runtimes(tmp_path) as (owner, borrower), mock_registry() as registry:
        registry.add_image()
        pulled = await borrower.cri.PullImage({"image": {"image": f"{registry.host}/web:1"}})
        assert owner.images.get(f"{registry.host}/web:1").id == pulled["imageRef"]
        with pytest.raises(CRIError) as refusal:
            await borrower.cri.PullImage({"image": {"image": f"{registry.host}/web:2"}})
        assert refusal.value.code == "NotFound"

        image = borrower.images.get(NAME)
        owner.snapshotter.remove(image.chain_id)
        assert borrower.snapshotter.get(await borrower.images.unpack(image)) is not None
    with pytest.raises(UnavailableError, match="stores this machine's images does not answer"):
        await borrower.cri.PullImage(NAMED)


@pytest.mark.root
async def test_an_imported_image_with_several_names_is_reported_once(tmp_path):
    async with sharing_runtimes(tmp_path) as (owner, _):
        with tarfile.open(tmp_path / "app.tar") as source, tarfile.open(tmp_path / "two.tar", "w") as target:
            for member in filter(tarfile.TarInfo.isreg, source):
                data = source.extractfile(member).read()
                if member.name == "index.json":
                    index = json.loads(data)
                    second = json.loads(data.replace(NAME.encode(), b"test.local/app:2"))
                    data = json.dumps(index | {"manifests": index["manifests"] + second["manifests"]}).encode()
                member.size = len(data)
                target.addfile(member, io.BytesIO(data))
        reply = await owner.cri.ImportImage({"path": str(tmp_path / "two.tar")})
        assert [sorted(image["repoTags"]) for image in reply["images"]] == [[NAME, "test.local/app:2"]]

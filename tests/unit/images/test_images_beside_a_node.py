"""A registry and a runtime on one machine: blobs are stored once, and the node's images can be pulled."""

import json
from pathlib import Path

import pytest

from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import PermissionDeniedError
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.containers.runtime.image.archive import import_archive
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import Image, ImageStore
from sextant._systems.containers.runtime.system.records import RecordStore
from tests.support.registries import serving


class Node:
    def __init__(self, root: Path) -> None:
        self.root, self.content = root, ContentStore(root / "content")
        records = RecordStore(root / "images", is_durable=False)
        self.images = ImageStore(
            records, self.content, Snapshotter(root / "snapshots", use_overlay=False), host_platform()
        )

    def load(self, name: str, text: bytes = b"one") -> Image:
        write_archive(self.root / "a.tar", [write_layer({"text": FileEntry(text)})], name=name, config={})
        return self.images.add(*import_archive(self.root / "a.tar", self.content, host_platform())[0])


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return Node(tmp_path / "runtime")


async def get(served, path):
    client = HttpClient(f"http://{served.address}")
    try:
        return await client.request("GET", f"/v2/{path}")
    finally:
        await client.close()


async def test_the_images_of_the_node_are_served_while_it_has_them(node, tmp_path):
    async with serving(tmp_path, runtime_directory=str(node.root), serve_node_images=True) as served:
        image, other = node.load("app:1"), node.load("example.test:8443/other:2", b"two")
        await served.push("own:1")
        name = "node/docker.io/library/app"
        catalog = json.loads((await get(served, "_catalog")).body)
        assert catalog["repositories"] == [name, "node/example.test_8443/other", "own"]
        assert json.loads((await get(served, f"{name}/tags/list")).body)["tags"] == ["1"]
        for target in ("1", image.manifest):
            assert (await get(served, f"{name}/manifests/{target}")).body == node.content.read(image.manifest)
        assert (await get(served, f"{name}/blobs/{image.id}")).body == node.content.read(image.id)
        for path in (f"blobs/{other.id}", f"manifests/{other.manifest}", "manifests/2"):
            assert (await get(served, f"{name}/{path}")).status == 404
        assert (await get(served, f"{name}/blobs/..")).headers.get("location") == f"/v2/{name}"
        with pytest.raises(PermissionDeniedError):
            await served.push(f"{name}:1")
        node.images.remove(image)
        assert (await get(served, f"{name}/manifests/1")).status == 404


async def test_by_default_blobs_are_shared_and_nothing_of_the_node_is_served(node, tmp_path):
    image = node.load("app:1")
    async with serving(tmp_path, runtime_directory=str(node.root)) as served:
        assert (await get(served, "node/docker.io/library/app/manifests/1")).status == 404
        await served.push("app:1")
        layer = node.images.read(image.manifest)[0].layers[0]
        assert ContentStore(served.directory).path(layer.digest).samefile(node.content.path(layer.digest))
        node.images.remove(image)
        node.images.collect()
        assert len((await get(served, f"app/blobs/{layer.digest}")).body) == layer.size


def test_a_damaged_blob_of_the_neighbour_is_not_taken(tmp_path):
    theirs, ours = ContentStore(tmp_path / "a"), ContentStore(tmp_path / "b", neighbour=tmp_path / "a")
    theirs.path(theirs.put(b"good")).write_bytes(b"gone")
    assert ours.read(ours.put(b"good")) == b"good"
    assert list(ours.ingests.iterdir()) == []

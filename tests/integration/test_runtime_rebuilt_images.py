"""What the runtime spends on an image that replaces the previous build's."""

import asyncio
import os
from pathlib import Path

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.building.builder import extend_image
from sextant._shared.images.building.layers import Entry
from sextant._shared.images.building.recipe import Recipe
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import FileEntry, write_layer
from sextant._shared.images.oci.manifest import digest_of
from sextant._systems.containers.runtime.errors import ImageError
from sextant._systems.containers.runtime.image import differ
from tests.integration.test_containerd_storage import config, serving  # noqa: F401 - a fixture
from tests.support.runtimes import busybox_archive, needs_containers

pytestmark = needs_containers


@pytest.fixture
def workers(monkeypatch):
    """The unpack workers that have been started."""
    started = []

    async def start(*command, real=asyncio.create_subprocess_exec, **options):
        started.append(await real(*command, **options))
        return started[-1]

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    return started


async def apply(unpacker, folder, text, diff_id=""):
    layer = write_layer({"file": FileEntry(text.encode())})
    (folder / text).mkdir()
    (folder / "blob").write_bytes(layer)
    await unpacker.apply(folder / "blob", folder / text, diff_id or digest_of(layer))
    assert (folder / text / "file").read_text() == text


async def test_one_worker_unpacks_a_series_of_layers_and_ends_when_it_is_unused(tmp_path, workers, monkeypatch):
    async with StandaloneHost("runtime") as host:
        unpacker = differ.WarmDiffer(host)
        await apply(unpacker, tmp_path, "first")
        monkeypatch.setattr(differ, "SPARE_SECONDS", 0.01)
        await apply(unpacker, tmp_path, "second")
        (worker,) = workers
        await worker.wait()


async def test_a_worker_that_has_failed_or_died_is_replaced(tmp_path, workers):
    async with StandaloneHost("runtime") as host:
        unpacker = differ.WarmDiffer(host)
        with pytest.raises(ImageError):
            await apply(unpacker, tmp_path, "damaged", digest_of(b""))
        await apply(unpacker, tmp_path, "first")
        workers[1].kill()
        await workers[1].wait()
        await apply(unpacker, tmp_path, "second")
        await unpacker.close()
    assert [worker.returncode is None for worker in workers] == [False] * 3


async def test_derived_names_are_not_synced_and_are_right_after_a_restart(config, tmp_path, monkeypatch):  # noqa: F811
    base = load_image(busybox_archive(tmp_path / "base.tar"), ContentStore(tmp_path / "content"))
    synced = []

    async def load(client, version):
        image = extend_image(base, {"edit": {"/version": Entry(version.encode())}}, Recipe())
        image.save(tmp_path / "image.tar", f"a.test/web:{version}", (), aliases=["a.test/web:latest", "a.test/web:a"])
        await client.cri.call("ImportImage", "Image", path=str(tmp_path / "image.tar"))

    async def shown(client):
        images = (await client("Images.List"))["images"]
        return {image["name"]: (image["target"]["digest"], image["labels"]) for image in images}

    async with serving(config, "k8s.io") as client:
        await client("Leases.Create", id="makes-the-namespace-stored")
        await load(client, "1")
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", lambda number: synced.append(str(Path(f"/proc/self/fd/{number}").readlink())))
            await load(client, "2")
        before = await shown(client)
    assert synced
    assert [path for path in synced if "containerd/v1/image" in path] == []
    pinned = {name for name, (_, labels) in before.items() if "io.cri-containerd.pinned" in labels and "web:" in name}
    assert pinned == {"a.test/web:2", "a.test/web:latest", "a.test/web:a"}
    async with serving(config, "k8s.io") as client:
        assert await shown(client) == before
    for record in config.root.glob("containerd/v1/image/*.json"):  # as a power cut may leave them
        record.write_bytes(b"")
    async with serving(config, "k8s.io") as client:
        assert await shown(client) == before

"""The storage behind containerd's API after a restore or a power cut, and beside a pull."""

import json
import os
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.layout import FileEntry, write_layer
from sextant._shared.images.oci.manifest import (
    OCI_CONFIG,
    OCI_LAYER,
    OCI_MANIFEST,
    Descriptor,
    digest_of,
    write_manifest,
)
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.cri_images import CRIImages
from sextant._systems.containers.runtime.containerd.protocol import Call
from sextant._systems.containers.runtime.containerd.records import Records
from sextant._systems.containers.runtime.containerd.snapshots import Snapshots
from sextant._systems.containers.runtime.containerd.storage import Storage
from sextant._systems.containers.runtime.image import snapshots
from sextant._systems.containers.runtime.image.archive import import_index
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.system.records import RecordStore

LAYER = write_layer({"file": FileEntry(b"content")})
DIGEST = digest_of(LAYER)


@asynccontextmanager
async def started(root):
    content = ContentStore(root / "content")
    snapshotter = snapshots.Snapshotter(root / "snapshots", use_overlay=False)
    images = ImageStore(RecordStore(root / "images", is_durable=False), content, snapshotter, host_platform())
    async with StandaloneHost("runtime") as host:
        daemon = SimpleNamespace(
            context=SimpleNamespace(host=host, clock=VirtualClock()),
            metadata=SimpleNamespace(content=content, snapshotter=snapshotter, images=images),
            snapshotter_name="native",
            directory=root / "containerd",
            records=Records(root / "containerd"),
            events=Mock(),
            now=dict,
        )
        storage = Storage(daemon)
        cri = CRIImages(storage)
        collector = Collector(storage, cri)
        await collector.recover()
        yield SimpleNamespace(storage=storage, cri=cri, snapshots=Snapshots(storage, collector))


def add_image(api, namespace, name):
    rootfs = {"type": "layers", "diff_ids": [DIGEST]}
    config = json.dumps({"os": "linux", "architecture": host_platform().architecture, "rootfs": rootfs}).encode()
    manifest = write_manifest(Descriptor.of(OCI_CONFIG, config), [Descriptor.of(OCI_LAYER, LAYER)])
    for blob in (LAYER, config, manifest):
        api.storage.add_content(Call(namespace), api.storage.blobs.put(blob), {})
    api.cri.put(namespace, {"name": name, "labels": {}, "target": Descriptor.of(OCI_MANIFEST, manifest).to_json()})


def names(api):
    return sorted(name for _, name, _ in api.storage.images.everything())


@pytest.mark.parametrize(("lost", "left"), [("none", ["app:1"]), ("*", [])])
async def test_a_restore_of_the_blobs_leaves_no_image_without_them(tmp_path, lost, left):
    async with started(tmp_path) as api:
        add_image(api, "default", "app:1")
    for blob in (tmp_path / "content/blobs/sha256").glob(lost):
        blob.unlink()
    async with started(tmp_path) as api:
        assert names(api) == left


async def test_a_restore_of_the_cris_images_takes_later_names_from_k8s_io(tmp_path):
    kept = ["a.test/app:1", f"a.test/app:1@{DIGEST}", f"a.test/app@{DIGEST}", "incomplete:1"]
    async with started(tmp_path) as api:
        for name in kept:
            add_image(api, "k8s.io", name)
        (record,) = tmp_path.glob("images/*.json")
        saved = record.read_bytes()
        add_image(api, "k8s.io", "a.test/app:2")
    record.write_bytes(saved)
    async with started(tmp_path) as api:
        assert names(api) == [*kept, json.loads(saved)["id"]]


async def test_a_clients_snapshot_and_its_parents_are_synced_before_the_answer(tmp_path, monkeypatch):
    synced = set()
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(Path(f"/proc/self/fd/{descriptor}").readlink()))
    for module, name in ((snapshots, "unmount"), (snapshots, "sync_file_system"), (os, "setxattr")):
        monkeypatch.setattr(module, name, Mock())
    request = {"snapshotter": "native", "key": "work", "name": "layer", "parent": "", "labels": {}}
    async with started(tmp_path) as api:
        await api.snapshots.Prepare(request, Call("default"))
        await api.snapshots.Commit(request, Call("default"))
        assert [path in synced for path in tmp_path.glob("snapshots/*/meta.json")] == [True]
        synced.clear()
        (parent,) = tmp_path.glob("snapshots/*/meta.json")
        parent.with_name("copy").write_bytes(parent.read_bytes())
        parent.with_name("copy").replace(parent)  # not synced, like a layer that the CRI has unpacked
        await api.snapshots.Prepare({**request, "parent": "layer"}, Call("default"))
        assert [path in synced for path in tmp_path.glob("snapshots/*/meta.json")] == [True, True]
        synced.clear()
        await api.snapshots.Prepare({**request, "key": "more", "parent": "layer"}, Call("default"))
        assert parent not in synced


def test_an_import_leaves_a_download_of_the_same_layer_alone(tmp_path):
    files = {"index.json": FileEntry(b"{}"), "blobs/" + DIGEST.replace(":", "/"): FileEntry(LAYER)}
    (tmp_path / "a.tar").write_bytes(write_layer(files))
    content = ContentStore(tmp_path / "content")
    with content.ingest(DIGEST) as download:
        download.write(LAYER[:100])
        download.flush()
        import_index(tmp_path / "a.tar", content)
        download.write(LAYER[100:])
        download.flush()
        assert digest_of(content.read(DIGEST)) == DIGEST
        download.commit(DIGEST, len(LAYER))

"""Images, content, snapshots and leases through containerd's API, beside the CRI."""

import asyncio
import gzip
import json
import shutil
import subprocess
import sys
import tarfile
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.programs import run_program
from sextant._shared.foundation.registry import Factory, Registry
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import VerificationError
from sextant._shared.images.oci.layout import FileEntry, write_layer
from sextant._shared.images.oci.manifest import (
    DOCKER_LAYER,
    OCI_CONFIG,
    OCI_LAYER,
    OCI_MANIFEST,
    Descriptor,
    digest_of,
    parse_manifest,
    write_manifest,
)
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._shared.wire.grpc.stubs import Stub
from sextant._systems.containers.runtime.config import ImageSharing
from sextant._systems.containers.runtime.containerd.mounting import mount_all
from sextant._systems.containers.runtime.containerd.protocol import SCHEMA, pack, unpack
from sextant._systems.containers.runtime.containerd.records import Records
from sextant._systems.containers.runtime.image.archive import import_index
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.server import RuntimeServer
from sextant._systems.containers.runtime.system.mounts import mount_points, unmount
from tests.support.peers import peer
from tests.support.registry_mocks import mock_registry
from tests.support.runtimes import Cri, config_for, needs_containers
from tests.support.waits import becomes, until

pytestmark = [*needs_containers, pytest.mark.ci]

LAYER = write_layer({"etc/kept": FileEntry(b"kept"), "etc/gone": FileEntry(b"gone")})
CHAIN = digest_of(LAYER)
TYPES = "containerd.types.transfer."
STREAM = "/containerd.services.streaming.v1.Streaming/Stream"
ROOT = {"containerd.io/gc.root": "yes"}
STALLING_DAEMON = """
import asyncio, sys
from pathlib import Path
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.net.bridge import BridgeConfig
from sextant._systems.containers.runtime.server import RuntimeServer

async def unpack_and_stall(*arguments, unpack=ImageStore.unpack_layers):
    await unpack(*arguments)
    print("unpacked", flush=True)
    await asyncio.Event().wait()

async def main():
    ImageStore.unpack_layers = unpack_and_stall
    config = RuntimeConfig(Path(sys.argv[1]), network=BridgeConfig(sys.argv[2], sys.argv[3]))
    async with running({"runtime": RuntimeServer(config, SystemClock())}):
        print("loaded:", "sextant._systems.containers.runtime.containerd.protocol" in sys.modules, flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


class Client:
    def __init__(self, config, namespace):
        self.channel = GrpcChannel(f"unix://{config.socket_path}", metadata=[("containerd-namespace", namespace)])
        self.cri = Cri(config.socket_path)
        self.config = config

    async def __call__(self, rpc, **request):
        service, method = rpc.split(".")
        stub = Stub(self.channel, SCHEMA, f"containerd.services.{service.lower()}.v1.{service}")
        return await stub.call(method, {"snapshotter": self.config.snapshotter, **request})

    async def transfer(self, source, destination):
        source, destination = (pack(TYPES + type_, message) for type_, message in (source, destination))
        await self("Transfer.Transfer", source=source, destination=destination)

    async def pull(self, name, **resolver):
        store = {"name": name, "unpacks": [{"platform": {"architecture": host_platform().architecture}}]}
        await self.transfer(("OCIRegistry", {"reference": name, "resolver": resolver}), ("ImageStore", store))

    @asynccontextmanager
    async def stream(self, id_, type_, message):
        """Open a stream on which the client sends one message."""
        async with self.channel.stream(STREAM) as call:
            first = pack("containerd.services.streaming.v1.StreamInit", {"id": id_})
            await call.send(SCHEMA.encode("google.protobuf.Any", first))
            await call.send(SCHEMA.encode("google.protobuf.Any", pack(TYPES + type_, message)), end=True)
            await anext(aiter(call))
            yield call

    async def names(self):
        return [image["name"] for image in (await self("Images.List"))["images"]]

    async def cri_tags(self):
        return [image["repoTags"] for image in (await self.cri.call("ListImages", "Image"))["images"]]

    async def prepare(self, key, parent):
        return (await self("Snapshots.Prepare", key=key, parent=parent, labels=ROOT))["mounts"]


@asynccontextmanager
async def serving(config, namespace="default", *plugins):
    installed = Registry()
    for plugin in plugins:
        installed.add(plugin)
    async with running({"runtime": RuntimeServer(config, SystemClock(), installed)}):
        client = Client(config, namespace)
        try:
            yield client
        finally:
            await client.cri.call("StopAll")
            await client.cri.http.close()
            await client.channel.close()


def stored(config):
    """Count the blobs and snapshots on disk."""
    return len(list(config.root.glob("content/blobs/*/*"))), len(list(config.root.glob("snapshots/[!0]*/fs")))


@pytest.fixture
def config(tmp_path_factory):
    return replace(config_for(tmp_path_factory.mktemp("ctr")), snapshotter="overlayfs")


@pytest.fixture
async def registry():
    async with mock_registry() as mock:
        rootfs = {"type": "layers", "diff_ids": [CHAIN]}
        settings = json.dumps({"os": "linux", "architecture": host_platform().architecture, "rootfs": rootfs}).encode()
        manifest = write_manifest(Descriptor.of(OCI_CONFIG, settings), [Descriptor.of(OCI_LAYER, LAYER)])
        mock.blobs |= {digest_of(settings): settings, CHAIN: LAYER}
        mock.manifests[digest_of(manifest)] = (OCI_MANIFEST, manifest)
        mock.add_index(Descriptor.of(OCI_MANIFEST, manifest).to_json())
        yield mock


@pytest.fixture
def name(registry):
    return f"{registry.host}/app:1"


async def test_the_cri_and_k8s_io_have_the_same_images(config, registry, name):
    index = digest_of(registry.manifests["1"][1])
    async with serving(config, "k8s.io") as client:
        id_ = (await client.cri.call("PullImage", "Image", image={"image": name}))["imageRef"]
        assert await client.names() == [name, f"{registry.host}/app@{index}", id_]
        assert (await client("Images.Get", name=name))["image"]["target"]["digest"] == index
        assert not (config.root / "containerd").exists()

        await client.transfer(("ImageStore", {"name": name}), ("ImageStore", {"name": "a.test/b:2"}))
        await client("Images.Delete", name=name)
        assert await client.cri_tags() == [["a.test/b:2"]]
    async with serving(config, "k8s.io") as client:
        assert (await client("Snapshots.Stat", key=CHAIN))["info"]["kind"] == "COMMITTED"
        await client.cri.call("RemoveImage", "Image", image={"image": id_})
        assert (await client.names(), stored(config)) == ([], (0, 0))

        await client.pull(name)
        assert await client.cri_tags() == [[name]]
        for one in (id_, name):
            await client("Images.Delete", name=one, sync=True)
        assert (await client.cri_tags(), stored(config)) == ([], (0, 0))


async def test_the_cri_collects_nothing_of_other_namespaces_even_after_a_restart(config, name):
    async with serving(config) as client:
        await client.pull(name)
        root = Path((await client.prepare("work", CHAIN))[0]["source"])
        (root / "new").write_text("new")
        assert await client.cri_tags() == []
    async with serving(config) as client:
        await client.cri.call("PullImage", "Image", image={"image": name})
        await client.cri.call("RemoveImage", "Image", image={"image": name})
        assert stored(config) == (4, 2)
        await client("Snapshots.Mounts", key="work")
        assert (root / "new").read_text() == "new"
    assert str(root) not in map(str, mount_points())


@pytest.mark.parametrize(
    ("labels", "left"),
    [
        ({}, (4, 1)),
        ({"containerd.io/gc.flat": "1"}, (1, 0)),
        ({"containerd.io/gc.expire": "2001-01-01T00:00:00Z"}, (0, 0)),
    ],
)
async def test_a_lease_holds_what_its_labels_say(config, registry, name, labels, left):
    async with serving(config) as client:
        await client("Leases.Create", id="l", labels=labels)
        index = {"type": "content", "id": digest_of(registry.manifests["1"][1])}
        await client("Leases.AddResource", id="l", resource=index)
        await client.pull(name)
        await client("Images.Delete", name=name, sync=True)
        assert stored(config) == left


async def test_a_verifier_blocks_a_pull_before_anything_is_stored(config, name):
    class Refusing:
        async def verify(self, *_):
            raise VerificationError("not signed")

    async with serving(
        config, "default", Factory("runtime.image-verifier", "no", dict, lambda *_: Refusing())
    ) as client:
        with pytest.raises(GrpcError, match=r"image verifier no blocked pull .* not signed"):
            await client.pull(name)
        assert stored(config) == (0, 0)


async def test_streams_carry_a_login_and_archives(config, registry, name):
    registry.login = "me:secret"
    async with serving(config) as client:
        async with client.stream(
            "a", "AuthResponse", {"authType": "CREDENTIALS", "username": "me", "secret": "secret"}
        ):
            await client.pull(name, authStream="a")
        async with client.stream("b", "WindowUpdate", {"update": 1 << 20}) as call:
            await client.transfer(("ImageStore", {"name": name}), ("ImageExportStream", {"stream": "b"}))
            pieces = [unpack(SCHEMA.decode("google.protobuf.Any", one), TYPES + "Data")["data"] async for one in call]
        await client("Images.Delete", name=name, sync=True)
        async with client.stream("c", "Data", {"data": b"".join(pieces)}):
            store = {"extraReferences": [{"name": "import", "isPrefix": True, "allowOverwrite": True}]}
            await client.transfer(("ImageImportStream", {"stream": "c"}), ("ImageStore", store))
        await client("Snapshots.Cleanup")
        assert (await client.names(), stored(config)) == ([name], (4, 0))


def test_a_docker_archive_gets_an_index_and_true_layer_types(tmp_path):
    listing = json.dumps([{"Config": "c", "Layers": ["plain", "packed"], "RepoTags": ["app:1"]}]).encode()
    files = {"manifest.json": listing, "c": b"{}", "plain": LAYER, "packed": gzip.compress(LAYER)}
    (tmp_path / "a.tar").write_bytes(write_layer({path: FileEntry(data) for path, data in files.items()}))
    content = ContentStore(tmp_path / "content")
    (entry,) = parse_manifest(content.read(import_index(tmp_path / "a.tar", content).digest)).manifests
    assert entry.annotations["io.containerd.image.name"] == "docker.io/library/app:1"
    layers = parse_manifest(content.read(entry.digest)).layers
    assert [layer.media_type for layer in layers] == [DOCKER_LAYER, f"{DOCKER_LAYER}.gzip"]


@pytest.mark.parametrize("use_overlay", [True, False])
async def test_a_python_snapshotter_commits_what_clients_change(config, name, use_overlay):
    commits = []

    class Noting(Snapshotter):
        def commit_layer(self, path, chain_id, parent, applied):
            commits.append(parent)
            return super().commit_layer(path, chain_id, parent, applied)

    plugin = Factory(
        "runtime.snapshotter", "own", dict, lambda *_: Noting(config.root / "own", use_overlay=use_overlay)
    )
    async with serving(replace(config, snapshotter="own"), "default", plugin) as client:
        await client.pull(name)
        before, after = await client.prepare("before", CHAIN), await client.prepare("after", CHAIN)
        changed = Path(after[0]["source"])
        (changed / "etc/gone").rename(changed / "etc/new")
        layer = (await client("Diff.Diff", left=before, right=after, labels=ROOT))["diff"]
        with tarfile.open(config.root / "content/blobs" / layer["digest"].replace(":", "/")) as archive:
            assert archive.getnames() == ["etc", "etc/.wh.gone", "etc/new"]

        await client("Diff.Apply", diff=layer, mounts=before)
        await client("Snapshots.Commit", key="before", name="layer", labels=ROOT)
        above = Path((await client.prepare("above", "layer"))[0]["source"])
        assert {file.name: file.read_text() for file in (above / "etc").iterdir()} == {"kept": "kept", "new": "gone"}
        assert commits == ["", CHAIN]


async def test_a_view_lists_more_layers_than_fit_into_a_page_with_their_whole_paths(config, tmp_path):
    async with serving(config) as client:
        parent = ""
        for number in range(100):
            (mount,) = await client.prepare("work", parent)
            Path(mount["source"], str(number)).touch()
            parent = f"layer-{number}"
            await client("Snapshots.Commit", key="work", name=parent, labels=ROOT)
        mounts = (await client("Snapshots.View", key="view", parent=parent, labels=ROOT))["mounts"]
        assert (mounts[0]["type"], mounts[0]["options"][-1].count(":")) == ("overlay", 99)
        mount_all(mounts, tmp_path)
        try:
            assert sorted(int(path.name) for path in tmp_path.glob("*")) == list(range(100))
        finally:
            unmount(tmp_path)


async def test_the_mounts_of_a_snapshot_can_still_be_used_just_after_its_commit(config):
    async with serving(config) as client:
        source = Path((await client.prepare("work", ""))[0]["source"])
        (source / "file").write_text("mine")
        await client("Snapshots.Commit", key="work", name="layer", labels=ROOT)
        assert (source / "file").read_text() == "mine"
    assert not source.parent.exists()


@pytest.mark.parametrize(("step", "survivor"), [("commit_layer", "work"), ("commit_mounted", "layer")])
async def test_a_crash_during_a_commit_leaves_the_old_snapshot_or_the_new(config, monkeypatch, step, survivor):
    crashed, original = config_for(config.data_dir / "copy"), getattr(Snapshotter, step)

    def copy_the_disk(*arguments):
        result = original(*arguments) if step == "commit_mounted" else None
        for part in ("snapshots", "containerd"):
            shutil.copytree(config.root / part, crashed.root / part, ignore=shutil.ignore_patterns("#*"))
        return result or original(*arguments)

    async with serving(config) as client:
        (Path((await client.prepare("work", ""))[0]["source"]) / "file").write_text("mine")
        with monkeypatch.context() as patch:
            patch.setattr(Snapshotter, step, copy_the_disk)
            await client("Snapshots.Commit", key="work", name="layer", labels=ROOT)
    async with serving(replace(crashed, snapshotter="overlayfs")) as client:
        await client("Snapshots.Cleanup")
        assert stored(crashed) == (0, 1)
        if survivor == "work":
            await client("Snapshots.Commit", key="work", name="layer", labels=ROOT)
        assert (Path((await client.prepare("above", "layer"))[0]["source"]) / "file").read_text() == "mine"


def test_the_first_write_stores_all_derived_records_as_one_file(tmp_path):
    records = Records(tmp_path)
    table = records.table("content")
    with records.deriving():
        for number in range(3000):
            table.put("k8s.io", str(number), {"size": number})
    table.put("k8s.io", "0", {"size": -1})
    table.delete("k8s.io", "1")
    assert len(list(tmp_path.glob("v1/content/*"))) == 3
    assert Records(tmp_path).table("content").all("k8s.io") == table.all("k8s.io")


async def test_a_node_that_borrows_images_lists_them_and_sends_changes_to_their_owner(config, name):
    other = config_for(config.data_dir / "b")
    sharing = ImageSharing(config.root, config.socket_path, {})
    async with serving(config, "k8s.io") as owner, serving(replace(other, image_sharing=sharing), "k8s.io") as client:
        assert await client.names() == []
        await owner.pull(name)
        assert name in await client.names()
        with pytest.raises(GrpcError, match=f"shares the images of {config.socket_path}"):
            await client("Images.Delete", name=name)


async def test_records_of_a_later_format_stop_the_start(config):
    record = config.root / "containerd/v2/image/a.json"
    record.parent.mkdir(parents=True)
    record.write_text("{}")
    with pytest.raises(Exception, match="later format"):
        async with serving(config):
            pass
    record.unlink()
    async with serving(config):  # which removes the bridge
        pass


async def test_a_kill_during_a_pull_leaks_nothing(config, name):
    arguments = (str(config.data_dir), config.network.name, config.network.pod_cidr)
    daemon = await asyncio.create_subprocess_exec(
        sys.executable, "-c", STALLING_DAEMON, *arguments, stdout=subprocess.PIPE
    )
    try:
        assert await daemon.stdout.readline() == b"loaded: False\n"
        first = Client(config, "default")
        pull = asyncio.create_task(first.pull(name))
        assert await daemon.stdout.readline() == b"unpacked\n"
        await first("Snapshots.Cleanup")
    finally:
        daemon.kill()
        await daemon.wait()
    with pytest.raises(GrpcError):
        await pull
    await first.channel.close()
    assert stored(config) == (4, 1)
    async with serving(config) as client:
        await until(lambda: stored(config) == (0, 0))
        assert await client("Leases.List") == {"leases": []}


async def test_ctr_pulls_exports_removes_and_imports(config, name):
    async def ctr(*words):
        outcome = await run_program(peer("ctr"), "--address", str(config.socket_path), "-n", "k8s.io", *words)
        assert outcome.code == 0, outcome.err
        return outcome.out.decode().split()

    archive = str(config.data_dir / "app.tar")
    async with serving(config) as client:
        await ctr("images", "pull", "--plain-http", name)
        await ctr("images", "export", archive, name)
        await ctr("images", "rm", "--sync", *await ctr("images", "ls", "-q"))
        assert stored(config) == (0, 0)
        await ctr("images", "import", archive)
        assert await client.cri_tags() == [[name]]
        await client.cri.call("UnpackImage", "Image", image={"image": name})
        await becomes(lambda: stored(config), (4, 1))

"""What a pull costs at the registry, what it does without one, which variant it takes, and what it reports."""

import asyncio
import itertools
import json
import tarfile
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster import images as cluster_images
from sextant._shared.cri import pulls
from sextant._shared.cri.pulls import pull_image
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images import local
from sextant._shared.images.blob_cache import CachedContentStore
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError, NotFoundError, PermissionDeniedError, UnavailableError
from sextant._shared.images.oci import platform
from sextant._shared.images.oci.manifest import digest_of
from sextant._shared.images.oci.platform import Platform, host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import user_access
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.containers.docker.images import registries
from sextant._systems.containers.runtime.cri.image_service import ImageService
from sextant._systems.containers.runtime.image import sharing
from sextant._systems.containers.runtime.image.archive import import_archive
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from tests.support.counting_hub import CountingHub
from tests.support.registry_mocks import NotingClock, basic, docker_config

on_amd64 = pytest.mark.skipif(host_platform().architecture != "amd64", reason="needs an x86-64 machine")


@pytest.fixture
async def hub():
    hub = CountingHub()
    hub.add_index(hub.add_variant("first"))
    hub.server = HttpServer(hub.handle, [TCPListener("127.0.0.1", 0)], guard=None)
    async with running({"hub": hub.server}):
        hub.name = f"127.0.0.1:{hub.server.addresses[0][1]}/app:1"
        yield hub


@pytest.fixture
def new_node(tmp_path):
    """Makes the empty image store of another test run. All share one cache, and none unpacks files."""
    (tmp_path / "cache").mkdir()
    numbers = itertools.count()

    def make():
        root = tmp_path / str(next(numbers))
        content = CachedContentStore(root / "content", tmp_path / "cache")
        differ = Mock(apply=AsyncMock(return_value={"size": 0, "implied": []}))
        snapshotter = Snapshotter(root / "snapshots", use_overlay=False)
        images = ImageStore(
            RecordStore(root / "images", is_durable=False), content, snapshotter, host_platform(), differ
        )
        transfer = Transfer(images, content, host_platform(), NotingClock(), ())
        return SimpleNamespace(images=images, content=content, differ=differ, transfer=transfer)

    return make


async def test_a_cached_image_costs_no_counted_request_and_a_moved_tag_is_followed(hub, new_node):
    ids = {(await new_node().transfer.pull(hub.name, {})).id for _ in range(3)}
    assert (len(ids), hub.counted) == (1, 2)
    hub.add_index(hub.add_variant("second"))
    assert (await new_node().transfer.pull(hub.name, {})).id not in ids


@pytest.mark.parametrize("trouble", ["429", "offline"])
async def test_a_full_cache_stands_in_for_an_unavailable_registry(hub, new_node, tmp_path, trouble, caplog):
    node = new_node()
    first = await node.transfer.pull(hub.name, {})
    hub.allowance = 0
    if trouble == "offline":
        await hub.server.stop()
    for name in (hub.name, first.digests[0]):
        assert (await new_node().transfer.pull(name, {})).id == first.id
    assert "is taken from the cache" in caplog.text
    manifest, _ = node.images.read(first.manifest)
    (tmp_path / "cache" / node.content.path(manifest.layers[0].digest).name).unlink()
    with pytest.raises(UnavailableError):
        await new_node().transfer.pull(hub.name, {})


async def test_the_cache_does_not_bring_back_a_deleted_tag(hub, new_node):
    await new_node().transfer.pull(hub.name, {})
    del hub.manifests["1"]
    with pytest.raises(NotFoundError):
        await new_node().transfer.pull(hub.name, {})


@pytest.mark.parametrize("status", [401, 403])
async def test_a_cached_image_is_not_given_to_a_puller_whom_the_registry_denies(hub, new_node, monkeypatch, status):
    node = new_node()
    image = await node.transfer.pull(hub.name, {})
    monkeypatch.setattr(hub, "_serve", AsyncMock(return_value=Response(status, [("www-authenticate", "Basic")])))
    for puller, name in itertools.product((node, new_node()), (hub.name, image.digests[0])):
        with pytest.raises(PermissionDeniedError):
            await puller.transfer.pull(name, {})


@on_amd64
async def test_a_variant_is_pulled_if_it_is_asked_for(hub, new_node):
    hub.add_index(hub.add_variant("plain"), hub.add_variant("newer", "v2"))
    node = new_node()
    for variant in ("", "v2", ""):
        image = await node.transfer.pull(hub.name, {}, platform=Platform("linux", "amd64", variant))
        assert node.images.config(image).variant == variant


@on_amd64
async def test_without_a_plain_image_the_processors_level_counts(hub, new_node, tmp_path, monkeypatch):
    hub.add_index(hub.add_variant("third", "v3"), hub.add_variant("second", "v2"))
    monkeypatch.setattr(platform, "_CPU_INFO", tmp_path / "cpuinfo", raising=False)
    (tmp_path / "cpuinfo").write_text("flags\t: sse2\n")
    node = new_node()
    with pytest.raises(ImageError, match="no match for platform"):
        await node.transfer.pull(hub.name, {})
    (tmp_path / "cpuinfo").write_text("flags\t: cx16 lahf_lm popcnt pni sse4_1 sse4_2 ssse3 avx\n")
    assert node.images.config(await node.transfer.pull(hub.name, {})).variant == "v2"


async def test_dockers_clients_hear_of_unpacking(hub, new_node):
    node, is_heard = new_node(), asyncio.Event()

    async def unpack_until_heard(*_):
        await is_heard.wait()
        return {"size": 0, "implied": []}

    node.differ.apply = unpack_until_heard
    catalog = Mock(node=node.images, content=node.content, daemon=Mock(plugin=lambda _: node.transfer))
    details = []
    async with asyncio.timeout(60):
        async for message in registries.pull(catalog, parse_reference(hub.name), Credentials()):
            if message["status"] == "Extracting":
                details.append(message["progressDetail"])
                is_heard.set()
    assert details[0] == {"current": 1, "units": "s"}


async def test_callers_set_no_limit_on_a_whole_pull(monkeypatch):
    transport = AsyncMock()
    transport.request.return_value = Mock(status=200, body=b"{}")
    monkeypatch.setattr(cluster_images, "HttpClient", lambda _: transport)
    await CRIClient(transport).pull("app")
    await cluster_images.NodeImageStore(Mock()).pull("app", Credentials())
    monkeypatch.setattr(sharing, "HttpClient", lambda _: transport)
    await sharing.BorrowedImageStore.ask_owner(Mock(), "PullImage", {})
    assert [call.kwargs["timeout_seconds"] for call in transport.request.call_args_list] == [None] * 3


@pytest.mark.parametrize(
    ("runtime", "problem", "minutes"),
    [("frozen", "has not answered", 6), ("stuck", "has made no progress", 31), ("slow", "", 120)],
)
async def test_a_caller_waits_for_a_pull_as_long_as_it_makes_progress(runtime, problem, minutes):
    clock = VirtualClock()
    start = clock.monotonic()

    async def call(method, _):
        if method == "PullImage" or runtime == "frozen":
            await clock.sleep(7200)
            return {"imageRef": "id"}
        return {"imageFilesystems": [{"usedBytes": {"value": int(clock.monotonic()) if runtime == "slow" else 1}}]}

    pull = asyncio.create_task(pull_image(call, {}, clock))
    while not pull.done():
        await clock.advance(30)
    assert (clock.monotonic() - start) / 60 == pytest.approx(minutes, abs=1)
    if problem:
        with pytest.raises(CRIError, match=problem):
            pull.result()
    else:
        assert pull.result() == {"imageRef": "id"}


async def test_a_frozen_runtime_ends_the_pulls_of_the_node_and_of_commands(monkeypatch):
    transport = AsyncMock(request=lambda *_, **__: asyncio.Event().wait())
    monkeypatch.setattr(cluster_images, "HttpClient", lambda _: transport)
    monkeypatch.setattr(pulls, "POLL_SECONDS", 0)
    monkeypatch.setattr(pulls, "ANSWER_SECONDS", 0)
    for pull in (CRIClient(transport).pull("app"), cluster_images.NodeImageStore(Mock()).pull("app", Credentials())):
        with pytest.raises(CRIError, match="has not answered"):
            await pull


async def test_a_download_under_way_counts_as_used_by_images(new_node):
    node = new_node()
    unused = dict.fromkeys(("images", "transfer", "state", "host"))
    service = ImageService(content=node.content, snapshotter=Mock(all=list), clock=VirtualClock(), **unused)
    (node.content.ingests / "partial").write_bytes(b"abc")
    assert (await service.ImageFsInfo({}))["imageFilesystems"][0]["usedBytes"] == {"value": 3}


def test_attestations_that_docker_save_lists_are_no_images(tmp_path):
    hub = CountingHub()
    image, attestation = hub.add_variant("image"), hub.add_variant("attestation")
    attestation["annotations"] = {"io.containerd.manifest.subject": image["digest"]}
    files = {"index.json": json.dumps({"schemaVersion": 2, "manifests": [attestation, image]}).encode()}
    for data in (*hub.blobs.values(), *(data for _, data in hub.manifests.values())):
        files[f"blobs/{digest_of(data).replace(':', '/')}"] = data
    with tarfile.open(tmp_path / "saved.tar", "w") as tar:
        for name, data in files.items():
            (tmp_path / "member").write_bytes(data)
            tar.add(tmp_path / "member", name)
    found = import_archive(tmp_path / "saved.tar", ContentStore(tmp_path / "node"), host_platform(), "app")
    assert [digest for digest, _ in found] == [image["digest"]]
    with tarfile.open(tmp_path / "saved.tar") as tar:
        loaded = local._load_archive(tar, ContentStore(tmp_path / "own"))
    assert loaded.manifest(host_platform()).config.digest in hub.manifests["only-image"][1].decode()


async def test_the_variable_has_the_logins_that_the_file_lacks(tmp_path, monkeypatch, caplog):
    docker_config(tmp_path, {"b.test": "file:2"})
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    auths = {key: {"auth": basic("job:3").removeprefix("Basic ")} for key in ("https://a.test/v1/", "b.test")}
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps({"auths": auths}))
    assert [(await user_access().login(host, "app")).username for host in ("a.test", "b.test")] == ["job", "file"]
    assert not caplog.text
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", "{secret")
    assert (await user_access().login("b.test", "app")).username == "file"
    assert "DOCKER_AUTH_CONFIG is not used" in caplog.text
    assert "secret" not in caplog.text

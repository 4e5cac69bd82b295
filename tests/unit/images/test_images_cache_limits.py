"""What the registry and the caches delete by themselves, and what they keep."""

import os
import shutil
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from sextant._cluster.images_in_use import digests_in_use
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.caches import free_caches
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images import cache_limits
from sextant._shared.images.building import size_limit
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.registry import server as registry
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.client import resources as r
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.registries import Served, serving
from tests.support.waits import becomes


def leave_free(monkeypatch, gibibytes):
    usage = SimpleNamespace(total=100 << 30, free=gibibytes << 30)
    monkeypatch.setattr("shutil.disk_usage", lambda _path: usage)


@pytest.mark.slow
async def test_the_registry_keeps_former_manifests_until_the_disk_is_short(tmp_path, monkeypatch):
    """Another cluster may have pinned one by its digest, which this registry cannot know."""
    monkeypatch.setattr(registry, "COLLECT_SECONDS", 0.01)
    leave_free(monkeypatch, 11)
    async with serving(tmp_path) as served:
        pushed = [(await served.push("app:1", text)).digest for text in "abcd"]
    server = registry.RegistryServer(registry.RegistryConfig(str(tmp_path / "registry"), port=0, keep_untagged=1))
    async with running({"registry": server}):
        storage = server._api._storage
        unused = storage.content.put(b"of no image")
        await becomes(lambda: not storage.content.has(unused))
        assert storage.repository("app")._manifests() == set(pushed)
        leave_free(monkeypatch, 9)
        await becomes(lambda: storage.repository("app")._manifests() == set(pushed[2:]))


@pytest.mark.slow
async def test_the_registry_keeps_an_image_for_as_long_as_a_workload_names_it(tmp_path, monkeypatch):
    leave_free(monkeypatch, 1)
    monkeypatch.setattr(registry, "COLLECT_SECONDS", 0.01)
    monkeypatch.setattr(registry, "_ANSWER_POLL_SECONDS", 0.05)
    file = tmp_path / "in-use"
    server = registry.RegistryServer(
        registry.RegistryConfig(str(tmp_path / "registry"), port=0, keep_untagged=1, digests_in_use=str(file))
    )
    async with running({"registry": server}), Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        pushed = [(await Served(server.address, tmp_path).push("app:1", text)).digest for text in "abcd"]

        async def kept():
            write_atomic(file, "\n".join(await digests_in_use(client)))
            await becomes(lambda: not file.exists())
            return [digest in server._api._storage.repository("app")._manifests() for digest in pushed]

        pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": f"{server.address}/app@{pushed[0]}"}]}
        await client.create(r.JOBS, {"metadata": {"name": "j"}, "spec": {"template": {"spec": pod}}}, "default")
        assert await kept() == [True, False, True, True]
        await client.call("DELETE", r.JOBS.path("default", "j"), [("propagationPolicy", "Background")])
        assert await kept() == [False, False, True, True]


@pytest.mark.slow
async def test_without_an_answer_as_on_a_full_disk_only_unused_blobs_go(tmp_path, monkeypatch):
    leave_free(monkeypatch, 1)
    monkeypatch.setattr(registry, "COLLECT_SECONDS", 0.05)
    monkeypatch.setattr(registry, "_ANSWER_SECONDS", 0.05)
    config = registry.RegistryConfig(str(tmp_path / "registry"), port=0, keep_untagged=1)
    async with serving(tmp_path) as served:
        pushed = [(await served.push("app:1", text)).digest for text in "abcd"]
    server = registry.RegistryServer(replace(config, digests_in_use=str(tmp_path / "in-use")))
    async with running({"registry": server}):
        storage = server._api._storage
        storage.repository("app").delete_manifest(pushed[0])
        await becomes(lambda: not storage.content.path(pushed[0]).exists())
        assert storage.repository("app")._manifests() == set(pushed[1:])


def dependencies(directory):
    directory.mkdir(parents=True)
    for age, name in enumerate(["mine", *(letter * 64 for letter in "abc")]):
        (directory / name).write_bytes(bytes(8192))
        os.utime(directory / name, (age, age))
    return directory


@pytest.mark.parametrize(("limit", "left"), [(3, "abcm"), (2, "acm"), (0, "am")])
def test_the_least_recently_used_dependencies_go(tmp_path, limit, left):
    directory = dependencies(tmp_path / "cache")
    cache_limits.mark_used(directory / ("a" * 64))
    cache_limits.trim_dependencies(directory, SystemClock().now(), limit=limit * 8192)
    assert sorted(path.name[0] for path in directory.iterdir()) == list(left)


async def test_a_build_cache_over_its_limit_is_emptied_after_a_pause(tmp_path, monkeypatch):
    monkeypatch.setattr(size_limit, "_build_limit", lambda _: 50_000)
    cache = BuildCache(tmp_path, tmp_path / "runtime", Access(), lambda _: None)
    async with cache.locked(is_shared=True):
        (cache.root / "blob").write_bytes(os.urandom(100_000))
    async with cache.locked(is_shared=True):
        assert (cache.root / "blob").exists()
    os.utime(tmp_path / "lock", (0, 0))
    async with cache.locked(is_shared=True):
        assert not (cache.root / "blob").exists()


@pytest.mark.parametrize(("free", "is_kept"), [(40, True), (1, False)])
async def test_a_nearly_full_disk_frees_the_caches_that_are_not_in_use(tmp_path, monkeypatch, free, is_kept):
    usage = shutil.disk_usage(tmp_path)._replace(total=100 << 30, free=free << 30)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    layout = Layout(tmp_path)
    file = dependencies(tmp_path / "registry/dependencies") / ("a" * 64)
    cache = BuildCache(layout.build_cache, layout.runtime, Access(), lambda _: None)
    later = SystemClock().now() + 3600
    async with cache.locked(is_shared=True):
        await free_caches(layout, later)
        assert cache.root.exists()
    await free_caches(layout, later)
    assert (cache.root.exists(), file.exists()) == (is_kept, is_kept)

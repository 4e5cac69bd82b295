"""A registry stays bounded: untagged manifests are collected, and the audit log rotates without breaking its chain."""

import errno
import hashlib
import json
import os
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.images.registry.audit import MAX_FILES, AuditLog, BrokenChainError, rotated_logs, verify_log
from sextant._shared.images.registry.server import RegistryConfig, RegistryServer
from sextant._shared.images.registry.storage import Storage
from sextant._shared.images.registry.uploads import IDLE_SECONDS
from tests.support.registries import KEY, Served, serving, sextant

pytestmark = pytest.mark.slow

INDEX = "application/vnd.oci.image.index.v1+json"


def blobs(served):
    return {f"sha256:{path.name}" for path in (served.directory / "blobs/sha256").iterdir()}


@pytest.mark.parametrize("form", ["referrers", "tag"])
async def test_untagged_manifests_are_deleted_with_their_signatures(tmp_path, form):
    async with serving(tmp_path) as served:
        await served.push("app:1", "kept", KEY, form)
        kept = blobs(served)
        for text in ("one", "two", "kept"):
            await served.push("app:1", text, KEY if text != "kept" else None, form)
    assert await sextant("registry", "garbage-collect", served.directory) == "0 blobs of 0 bytes removed"
    foretold = await sextant("registry", "garbage-collect", "--delete-untagged", "--dry-run", served.directory)
    done = await sextant("registry", "garbage-collect", "--delete-untagged", served.directory)
    assert (foretold.replace("would be ", ""), blobs(served)) == (done, kept)


async def test_a_running_registry_keeps_the_last_manifests_of_each_tag(tmp_path):
    server = RegistryServer(RegistryConfig(str(tmp_path / "registry"), port=0))
    async with running({"registry": server}):
        served = Served(server.address, tmp_path)
        await served.push("app:release", "0")
        pushed = [(await served.push("app:latest", str(number))).digest for number in range(5)]
        server._api.collect_garbage(2)
        assert set(pushed) <= blobs(served), "blobs get a period of grace"
        server._api.collect_garbage(2)
        assert [digest in blobs(served) for digest in pushed] == [True, False, True, True, True]
    assert not Storage(served.directory).unused_blobs()


async def test_a_tag_named_after_its_own_digest_protects_the_image(tmp_path):
    async with serving(tmp_path) as served:
        digest = (await served.push("app:latest", "0")).digest
        tag = digest.replace(":", "-")
        assert (await served.push(f"app:{tag}", "0")).digest == digest
        pushed = [(await served.push("app:latest", text)).digest for text in "123"]
    with Storage(served.directory) as storage:
        repository = storage.repository("app")
        assert repository.superseded(1) == pushed[:1]
        storage.collect_garbage(delete_untagged=True)
        assert repository.manifest(tag).digest == digest


def test_the_audit_chain_is_verifiable_across_rotations(tmp_path):
    path = tmp_path / "audit.jsonl"
    for _ in range(3):
        log = AuditLog(path, VirtualClock(), max_bytes=500)
        for _ in range(10):
            log.append("pull", {}, durable=False)
        log.close()
    assert (len(rotated_logs(path)), verify_log(path)[1]) == (MAX_FILES - 1, log.head)
    rotated_logs(path)[1].unlink()
    with pytest.raises(BrokenChainError, match="the chain breaks at line 1"):
        verify_log(path)


def test_pulls_go_on_and_are_counted_on_a_full_disk(tmp_path, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    log = AuditLog(tmp_path / "audit.jsonl", VirtualClock())
    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", full)
        log.append("pull", {}, durable=False)
        with pytest.raises(OSError, match="No space"):
            log.append("push", {})
    log.append("push", {})
    log.close()
    assert '"unrecorded":1' in (tmp_path / "audit.jsonl").read_text()
    assert verify_log(tmp_path / "audit.jsonl") == (1, log.head)


async def test_a_registry_on_a_full_disk_serves_pulls_and_deletes_unused_blobs(tmp_path, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    server = RegistryServer(RegistryConfig(str(tmp_path / "registry"), port=0))
    async with running({"registry": server}):
        served = Served(server.address, tmp_path)
        pushed = [(await served.push("app:1", str(number))).digest for number in range(3)]
        server._api.collect_garbage(1)
        newest = await served.push("app:1", "newest")
        monkeypatch.setattr(os, "pwrite", full)
        async with served.open("app:1") as repository:
            assert (await repository.manifest("1"))[0].digest == newest.digest
        with pytest.raises(OSError, match="No space"):
            server._api.collect_garbage(1)
        assert [digest in blobs(served) for digest in pushed] == [False, True, True]


async def test_an_abandoned_upload_is_deleted_without_another_push(tmp_path):
    clock, server = VirtualClock(), RegistryServer(RegistryConfig(str(tmp_path), port=0))
    async with StandaloneHost("registry", clock) as host:
        await server.start(host)
        ingests = server._api._storage.content.ingests
        server._api._uploads.begin("app")
        assert any(ingests.iterdir())
        await clock.advance(2 * IDLE_SECONDS + 1)
        assert not any(ingests.iterdir())
        await server.stop()


@pytest.mark.parametrize(("tagged", "named"), [(1, 0), (2, 0), (0, 1), (0, 2)])
async def test_a_tag_named_after_a_member_or_its_index_protects_the_image(tmp_path, tagged, named):
    async with serving(tmp_path) as served:
        await served.push("app:latest", "0")
    with Storage(served.directory) as storage:
        repository = storage.repository("app")
        nested = [repository.manifest("latest")]
        repository.delete_manifest("latest")
        for _ in range(2):
            index = {"schemaVersion": 2, "mediaType": INDEX, "manifests": [nested[-1].to_json()]}
            data = json.dumps(index).encode()
            digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
            nested.append(replace(nested[0], media_type=INDEX, digest=digest, size=len(data)))
            repository.put_manifest(data, nested[-1], "", "")
        entry, data = repository.read_manifest(nested[tagged].digest)
        repository.put_manifest(data, entry, "", tag := nested[named].digest.replace(":", "-"))
        assert set(repository.untagged()) == {above.digest for above in nested[tagged + 1 :]}
        for _ in range(2):
            storage.collect_garbage(delete_untagged=True)
        assert repository.read_manifest(tag)[1] == data

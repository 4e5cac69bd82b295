"""The distribution protocol at its edges, logins, the audit log and garbage."""

import json

import bcrypt
import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files.atomic import LockHeldError
from sextant._shared.images.errors import PermissionDeniedError
from sextant._shared.images.oci.documents import to_base64
from sextant._shared.images.oci.manifest import digest_of
from sextant._shared.images.registry.audit import BrokenChainError, verify_log
from sextant._shared.images.registry.server import RegistryConfig, RegistryServer
from sextant._shared.wire.http.client import HttpClient
from tests.support.registries import BY_KEY, KEY, policy, serving, sextant

DIGEST = digest_of(b"0123456789")


async def ask(served, method, path, body=b"", **headers):
    client = HttpClient(f"http://{served.address}")
    try:
        return await client.request(
            method, path, body=body, headers=[(k.replace("_", "-"), v) for k, v in headers.items()]
        )
    finally:
        await client.close()


async def test_a_blob_in_chunks_ranges_and_mounts(served):
    place = (await ask(served, "POST", "/v2/a/blobs/blobs/uploads/")).headers.get("location")
    assert (await ask(served, "PATCH", place, b"01234", content_range="0-4")).status == 202
    assert (await ask(served, "PATCH", place, b"789", content_range="7-9")).status == 416
    for wrong in ("5-99", "5-6", "5-0"):
        assert (await ask(served, "PATCH", place, b"567", content_range=wrong)).status == 416
    assert (await ask(served, "GET", place)).headers.get("range") == "0-4"
    blob = (await ask(served, "PUT", f"{place}?digest={DIGEST}", b"56789")).headers.get("location")
    for span, expected in {"2-3": b"23", "8-": b"89", "-3": b"789", "9-99": b"9"}.items():
        assert (await ask(served, "GET", blob, range=f"bytes={span}")).body == expected
    assert (await ask(served, "GET", blob, range="bytes=10-")).status == 416
    assert (await ask(served, "HEAD", f"/v2/b/blobs/{DIGEST}")).status == 404
    assert (await ask(served, "POST", f"/v2/b/blobs/uploads/?mount={DIGEST}&from=a/blobs")).status == 201
    assert (await ask(served, "HEAD", f"/v2/b/blobs/{DIGEST}")).headers.get("content-length") == "10"
    page = await ask(served, "GET", "/v2/_catalog?n=1")
    assert json.loads(page.body) == {"repositories": ["a/blobs"]}
    assert page.headers.get("link") == '</v2/_catalog?n=1&last=a%2Fblobs>; rel="next"'


async def test_the_rest_of_a_failed_write_does_not_replace_a_good_blob(served):
    blob = (await ask(served, "POST", f"/v2/a/blobs/uploads/?digest={DIGEST}", b"0123456789")).headers.get("location")
    place = (await ask(served, "POST", "/v2/a/blobs/uploads/")).headers.get("location")
    (served.directory / "ingest" / place.rpartition("/")[2]).write_bytes(b"012")
    assert (await ask(served, "PUT", f"{place}?digest={DIGEST}", b"0123456789")).status == 400
    assert (await ask(served, "GET", blob)).body == b"0123456789"


async def test_refusals_leave_nothing_behind(served):
    manifest = json.dumps({"config": {"digest": DIGEST, "size": 10}, "layers": []}).encode()
    for method, path, body, code in [
        ("POST", f"/v2/a/blobs/uploads/?digest={DIGEST}", b"other", "DIGEST_INVALID"),
        ("POST", "/v2/a%2F..%2Fb/blobs/uploads/", b"", "NAME_INVALID"),
        ("PUT", "/v2/a/manifests/1", manifest, "MANIFEST_BLOB_UNKNOWN"),
        ("PUT", f"/v2/a/manifests/{DIGEST}", manifest, "DIGEST_INVALID"),
        ("PUT", "/v2/a/manifests/1", b'{"manifests":[],"mediaType":"text/html"}', "MANIFEST_INVALID"),
        ("GET", "/v2/a/manifests/.x", b"", "MANIFEST_UNKNOWN"),
        ("GET", "/v2/a/tags/list", b"", "NAME_UNKNOWN"),
    ]:
        assert json.loads((await ask(served, method, path, body)).body)["errors"][0]["code"] == code
    assert (await ask(served, "POST", "/v2/a/blobs/uploads/", origin="http://page.example")).status == 403
    assert [one for one in served.directory.glob("*/**/*") if one.is_file()] == []
    with pytest.raises(ConfigError, match="give --htpasswd"):
        RegistryServer(RegistryConfig("unused", host="192.0.2.1"))


@pytest.mark.slow
async def test_logins_are_demanded_and_recorded(tmp_path, monkeypatch):
    (tmp_path / "users").write_bytes(b"# users\r\nci:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)) + b"\r\n")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    async with serving(tmp_path, htpasswd=str(tmp_path / "users"), anonymous_pull=True) as served:
        with pytest.raises(PermissionDeniedError):
            await served.push()
        (tmp_path / "config.json").write_text(
            json.dumps({"auths": {f"http://{served.address}/v2/": {"auth": to_base64(b"ci:secret")}}})
        )
        await sextant("image", "push", tmp_path / "image.tar", f"{served.address}/app:1")
        assert (await ask(served, "GET", "/v2/app/manifests/1")).status == 200
        for login, status in {b"ci:wrong": 401, b"other:secret": 401, b"ci:secret": 405}.items():
            assert (
                await ask(served, "DELETE", "/v2/app/manifests/1", authorization=f"Basic {to_base64(login)}")
            ).status == status
    records = map(json.loads, (served.directory / "audit.jsonl").read_text().splitlines()[2:])
    assert [(one["action"], one.get("user")) for one in records] == [
        ("push", "ci"),
        ("pull", ""),
        *[("denied", None)] * 2,
    ]


async def test_the_chain_survives_a_torn_record_and_shows_tampering(tmp_path):
    log = tmp_path / "registry/audit.jsonl"
    for text in ("one", "two"):
        async with serving(tmp_path) as served:
            await served.push(text=text)
        lines = log.read_bytes().splitlines(keepends=True)
        log.write_bytes(b"".join(lines) + b'{"previ')
    head = digest_of(lines[-1][:-1])
    assert await sextant("registry", "audit", served.directory) == f"6 records, head {head}"
    for kept, reason in [
        (lines[:2] + lines[3:], "breaks at line 3"),
        ([lines[0].replace(b"app", b"apq"), *lines[1:]], "breaks at line 2"),
        (lines[:-1], "cut short"),
    ]:
        log.write_bytes(b"".join(kept))
        with pytest.raises(BrokenChainError, match=reason):
            verify_log(log, head)


@pytest.mark.slow
async def test_garbage_is_what_no_manifest_names(tmp_path):
    async with serving(tmp_path, allow_delete=True) as served:
        await served.push(key=KEY)
        gone = await served.push("app:2", "two")
        assert (await ask(served, "DELETE", f"/v2/app/manifests/{gone.digest}")).status == 202
        with pytest.raises(LockHeldError):
            await sextant("registry", "garbage-collect", served.directory)
    assert (await sextant("registry", "garbage-collect", served.directory)).startswith("3 blobs")
    async with serving(tmp_path, read_only=True) as served, served.open("app:1") as repository:
        assert (
            await served.verify(repository.reference.with_digest((await repository.resolve()).digest), policy(BY_KEY))
        ).passed
        assert (await ask(served, "POST", "/v2/app/blobs/uploads/")).status == 405

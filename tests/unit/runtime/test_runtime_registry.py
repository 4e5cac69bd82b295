"""Pulling from registries that misbehave."""

import asyncio
import gzip
import hashlib
import io
import os
import runpy
import tarfile
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import VerificationError
from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, Descriptor, digest_of
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.auth import parse_challenges
from sextant._shared.images.remote.hosts import hosts_of
from sextant._shared.images.remote.repository import Repository
from sextant._shared.images.remote.resolver import Credentials, Registry, is_loopback
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.containers.runtime.errors import (
    ImageError,
    NotFoundError,
    PermissionDeniedError,
    UnavailableError,
)
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.image.verification import BindirVerifier, Verifiers
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._tools.testkit.runtime_conformance import check_verifier
from tests.support.waits import delivered

LAYER = b"layer " * 100_000


class FastClock(SystemClock):
    """Waits ten thousand times shorter, so that retries do not take the time they ask for."""

    async def sleep(self, seconds: float) -> None:
        await super().sleep(seconds if seconds == 0.25 else seconds / 10_000)


class FakeRegistry:
    """A registry whose answers a test replaces by path."""

    def __init__(self) -> None:
        self.blobs: dict[str, bytes] = {}
        self.manifests: dict[str, tuple[str, bytes]] = {}
        self.requests: list[Request] = []
        self.override: Callable[[Request], Awaitable[Reply | None]] | None = None
        self.host = ""

    def blob(self, data: bytes, kind: str = OCI_LAYER) -> Descriptor:
        self.blobs[digest_of(data)] = data
        return Descriptor(kind, digest_of(data), len(data))

    async def handle(self, request: Request) -> Reply:
        self.requests.append(request)
        if self.override and (reply := await self.override(request)):
            return reply
        *_, kind, name = request.path.split("/")
        if kind == "manifests" and name in self.manifests:
            media, data = self.manifests[name]
            return Response(headers=[("content-type", media)], body=data)
        if kind == "blobs" and name in self.blobs:
            return partial(request, self.blobs[name])
        return Response(404, body=b'{"errors":[{"code":"MANIFEST_UNKNOWN"}]}')


def partial(request: Request, data: bytes) -> Response:
    start = request.headers.get("range").removeprefix("bytes=").removesuffix("-")
    if not start:
        return Response(body=data)
    if int(start) >= len(data):
        return Response(416)
    field = f"bytes {start}-{len(data) - 1}/{len(data)}"
    return Response(206, [("content-range", field)], data[int(start) :])


@pytest.fixture
async def registry() -> AsyncIterator[FakeRegistry]:
    fake = FakeRegistry()
    server = HttpServer(fake.handle, [TCPListener("127.0.0.1", 0, None)], guard=None)  # it also plays a proxy
    async with StandaloneHost("registry") as host:
        await server.start(host)
        address = server.addresses[0]
        fake.host = f"{address[0]}:{address[1]}"
        yield fake
        await server.stop()


@pytest.fixture
async def client(registry: FakeRegistry) -> AsyncIterator[Registry]:
    one = Registry(registry.host, Credentials("me", "secret"), FastClock(), plain_http=True)
    yield one
    await one.close()


@pytest.fixture
def content(tmp_path: Path) -> ContentStore:
    return ContentStore(tmp_path)


def reference(registry: FakeRegistry, suffix: str = ":v1"):
    return parse_reference(f"{registry.host}/team/app{suffix}")


def once(reply: Reply) -> Callable[[Request], Awaitable[Reply | None]]:
    replies = [reply]

    async def answer(_: Request) -> Reply | None:
        return replies.pop() if replies else None

    return answer


async def test_a_blob_is_fetched_once_and_kept(registry: FakeRegistry, client: Registry, content: ContentStore) -> None:
    blob = registry.blob(LAYER)
    for _ in range(2):
        await client.blob(reference(registry), blob, content)
    assert content.read(blob.digest) == LAYER
    assert len(registry.requests) == 1


async def test_an_interrupted_blob_is_resumed(registry: FakeRegistry, client: Registry, content: ContentStore) -> None:
    blob = registry.blob(LAYER)
    with content.ingest(blob.digest) as writer:
        writer.write(LAYER[:1000])
    await client.blob(reference(registry), blob, content)
    assert registry.requests[0].headers.get("range") == "bytes=1000-"
    assert content.read(blob.digest) == LAYER


@pytest.mark.parametrize("kind", ["ignores the range", "wrong range", "416"])
async def test_a_resume_that_is_not_understood_starts_over(
    registry: FakeRegistry, client: Registry, content: ContentStore, kind: str
) -> None:
    blob = registry.blob(LAYER)
    with content.ingest(blob.digest) as writer:
        writer.write(b"x" * 1000)
    replies = {
        "ignores the range": Response(200, body=LAYER),
        "wrong range": Response(206, [("content-range", "bytes 7-9/10")], LAYER),
        "416": Response(416),
    }
    registry.override = once(replies[kind])
    await client.blob(reference(registry), blob, content)
    assert content.read(blob.digest) == LAYER


async def test_a_connection_that_breaks_is_taken_up_where_it_broke(
    registry: FakeRegistry, client: Registry, content: ContentStore
) -> None:
    blob = registry.blob(LAYER)

    async def broken(request: Request) -> Reply | None:
        if len(registry.requests) > 1:
            return None

        async def half() -> AsyncIterator[bytes]:
            yield LAYER[:200_000]
            await delivered()
            raise ConnectionError("the registry's disk failed")

        return Response(headers=[("content-length", str(len(LAYER)))], body=half())

    registry.override = broken
    await client.blob(reference(registry), blob, content)
    assert content.read(blob.digest) == LAYER
    assert registry.requests[1].headers.get("range") == "bytes=200000-"


async def test_wrong_content_is_never_committed(
    registry: FakeRegistry, client: Registry, content: ContentStore
) -> None:
    blob = registry.blob(LAYER)
    for lie in (b"y" * len(LAYER), LAYER + b"more"):
        registry.blobs[blob.digest] = lie
        with pytest.raises(ImageError):
            await client.blob(reference(registry), blob, content)
        assert not content.has(blob.digest)
    registry.blobs[blob.digest] = LAYER
    await client.blob(reference(registry), blob, content)
    assert content.has(blob.digest, len(LAYER))


async def test_a_manifest_by_digest_must_have_that_digest(registry: FakeRegistry, client: Registry) -> None:
    wanted = "sha256:" + "0" * 64
    registry.manifests[wanted] = (OCI_MANIFEST, b"{}")
    with pytest.raises(ImageError, match="expected sha256:000"):
        await client.manifest(reference(registry, f"@{wanted}"), wanted)


async def test_overload_is_waited_out_and_absence_is_not(registry: FakeRegistry, client: Registry) -> None:
    registry.manifests["v1"] = (OCI_MANIFEST, b"{}")
    registry.override = once(Response(429, [("retry-after", "1")]))
    assert (await client.manifest(reference(registry), "v1"))[1] == b"{}"
    assert len(registry.requests) == 2
    with pytest.raises(NotFoundError, match="not found"):
        await client.manifest(reference(registry, ":v2"), "v2")
    assert len(registry.requests) == 3

    async def down(_: Request) -> Reply | None:
        return Response(503)

    registry.override = down
    with pytest.raises(UnavailableError, match="503"):
        await client.manifest(reference(registry), "v1")


async def test_credentials_stay_with_the_registry(
    registry: FakeRegistry, client: Registry, content: ContentStore
) -> None:
    """A bearer challenge is answered at the token server; a redirect to other storage gets no authorization."""
    storage = FakeRegistry()
    blob = registry.blob(LAYER)
    storage.blobs[blob.digest] = LAYER
    server = HttpServer(storage.handle, [TCPListener("127.0.0.1", 0, None)])

    async def guarded(request: Request) -> Reply | None:
        if request.path == "/token":
            assert request.headers.get("authorization").startswith("Basic ")
            assert request.query()["scope"] == ["repository:team/app:pull"]
            return Response(body=orjson.dumps({"token": "T", "expires_in": 300}))
        if request.headers.get("authorization") != "Bearer T":
            realm = f'Bearer realm="http://{registry.host}/token",service="s",scope="repository:team/app:pull"'
            return Response(401, [("www-authenticate", realm)])
        port = server.addresses[0][1]
        return Response(307, [("location", f"http://127.0.0.1:{port}/x/blobs/{blob.digest}")])

    registry.override = guarded
    async with StandaloneHost("storage") as host:
        await server.start(host)
        await client.blob(reference(registry), blob, content)
        await server.stop()
    assert content.has(blob.digest)
    assert storage.requests[0].headers.get("authorization") == ""
    assert [request.path.rsplit("/", 1)[0] for request in registry.requests] == [
        "/v2/team/app/blobs",
        "",
        "/v2/team/app/blobs",
    ]


async def test_refused_credentials_are_named(registry: FakeRegistry, client: Registry) -> None:
    async def refuse(_: Request) -> Reply | None:
        return Response(401, [("www-authenticate", "Basic realm=x")], b"no")

    registry.override = refuse
    with pytest.raises(PermissionDeniedError, match="pull access denied"):
        await client.manifest(reference(registry), "v1")
    assert registry.requests[1].headers.get("authorization") == "Basic bWU6c2VjcmV0"


def test_only_loopback_hosts_are_spoken_to_without_tls() -> None:
    assert all(is_loopback(host) for host in ("localhost", "localhost:5000", "127.0.0.1:80", "[::1]", "127.9.9.9"))
    assert not any(
        is_loopback(host) for host in ("docker.io", "localhost.example.com", "10.0.0.1:5000", "registry:5000")
    )


def image(registry: FakeRegistry, files: dict[str, bytes]) -> bytes:
    """Publish a one-layer image as v1 behind an index; returns the manifest."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, data in files.items():
            info = tarfile.TarInfo(name)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
    layer = buffer.getvalue()
    host = host_platform()
    config = {
        "os": host.os,
        "architecture": host.architecture,
        "variant": host.variant,
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]},
    }
    blobs = [registry.blob(orjson.dumps(config), OCI_CONFIG), registry.blob(gzip.compress(layer), f"{OCI_LAYER}+gzip")]
    manifest = orjson.dumps({"schemaVersion": 2, "config": blobs[0].to_json(), "layers": [blobs[1].to_json()]})
    platform = {"os": host.os, "architecture": host.architecture, "variant": host.variant}
    entry = {"mediaType": OCI_MANIFEST, "digest": digest_of(manifest), "size": len(manifest), "platform": platform}
    registry.manifests[digest_of(manifest)] = (OCI_MANIFEST, manifest)
    index = orjson.dumps({"schemaVersion": 2, "manifests": [entry]})
    registry.manifests["v1"] = registry.manifests[digest_of(index)] = (OCI_INDEX, index)
    return manifest


@pytest.mark.slow
@pytest.mark.root
async def test_a_whole_pull_by_tag_through_an_index(registry: FakeRegistry, tmp_path: Path) -> None:
    manifest = image(registry, {"f": b"content"})
    content = ContentStore(tmp_path / "content")
    snapshotter = Snapshotter(tmp_path / "snapshots", use_overlay=False)
    images = ImageStore(RecordStore(tmp_path / "images", is_durable=True), content, snapshotter, host_platform())
    transfer = Transfer(images, content, host_platform(), SystemClock(), ())
    name = f"{registry.host}/team/app"
    first, second = await asyncio.gather(transfer.pull(f"{name}:v1", {}), transfer.pull(f"{name}:v1", {}))
    assert first is second
    assert first.manifest == digest_of(manifest)
    assert first.tags == [f"{name}:v1"]
    index_digest = digest_of(registry.manifests["v1"][1])
    assert first.digests == [f"{name}@{index_digest}"]
    assert images.find(f"{name}@{index_digest}") is first
    rootfs = snapshotter.prepare("container", first.chain_id)
    assert (rootfs / "f").read_bytes() == b"content"
    again = ImageStore(RecordStore(tmp_path / "images", is_durable=True), content, snapshotter, host_platform())
    assert again.all() == images.all()


@pytest.fixture
async def store(tmp_path: Path) -> ImageStore:
    snapshotter = Snapshotter(tmp_path / "snapshots", use_overlay=False)
    records = RecordStore(tmp_path / "images", is_durable=True)
    return ImageStore(records, ContentStore(tmp_path / "content"), snapshotter, host_platform())


def transfer(store: ImageStore, tmp_path: Path, *directories: Path) -> Transfer:
    return Transfer(store, ContentStore(tmp_path / "content"), host_platform(), FastClock(), (), directories)


@pytest.mark.slow
@pytest.mark.root
async def test_an_unchanged_tag_costs_no_pull(registry: FakeRegistry, store: ImageStore, tmp_path: Path) -> None:
    """Registries count what is fetched, not what is asked for."""
    image(registry, {"f": b"content"})
    pull = transfer(store, tmp_path)

    async def head(request: Request) -> Reply | None:
        if request.method != "HEAD":
            return None
        digest = digest_of(registry.manifests["v1"][1])
        return Response(headers=[("docker-content-digest", digest), ("content-type", OCI_INDEX)])

    registry.override = head
    name = f"{registry.host}/team/app:v1"
    first = await pull.pull(name, {})
    registry.requests.clear()
    assert await pull.pull(name, {}) is first
    assert [(one.method, one.path) for one in registry.requests] == [("HEAD", "/v2/team/app/manifests/v1")]
    image(registry, {"f": b"changed"})
    second = await pull.pull(name, {})
    assert second.tags == [name]
    assert first.tags == []


@pytest.mark.slow
@pytest.mark.root
async def test_an_image_that_cannot_be_unpacked_is_not_listed(
    registry: FakeRegistry, store: ImageStore, tmp_path: Path
) -> None:
    image(registry, {"d": b"", "d/f": b"a file as a directory"})
    with pytest.raises(ImageError, match="is used as a directory"):
        await transfer(store, tmp_path).pull(f"{registry.host}/team/app:v1", {})
    assert store.all() == []


@pytest.mark.parametrize(
    ("fields", "schemes"),
    [
        (['Basic realm="r"', 'Bearer realm="https://t/x",service="s"'], ["bearer", "basic"]),
        (['Basic realm="r, \\"q\\"", Bearer realm="https://t/x" , scope="a b"'], ["bearer", "basic"]),
        (["Basic"], ["basic"]),
        (["Negotiate", "Digest realm=x"], ["negotiate", "digest"]),
        ([], []),
    ],
)
def test_challenges(fields: list[str], schemes: list[str]) -> None:
    assert [one.scheme for one in parse_challenges(fields)] == schemes


async def test_tokens_that_end_early_and_servers_that_stumble(registry: FakeRegistry, client: Registry) -> None:
    """A challenge after another kind, a realm with a query, one 503 of the token server, a token taken back."""
    registry.manifests["v1"] = (OCI_MANIFEST, b"{}")
    tokens = iter(["T1", "T2"])
    stumbles = [Response(503)]
    valid = ""

    async def guarded(request: Request) -> Reply | None:
        nonlocal valid
        if request.path == "/token":
            if stumbles:
                return stumbles.pop()
            assert request.query() == {"account": ["x"], "service": ["s"], "scope": ["repository:team/app:pull"]}
            valid = next(tokens)
            issued = {"expires_in": 3600, "issued_at": "2020-01-01T00:00:00Z"}
            return Response(body=orjson.dumps({"access_token": valid, **issued}))
        if valid and request.headers.get("authorization") == f"Bearer {valid}":
            return None
        bearer = f'Bearer realm="http://{registry.host}/token?account=x",service="s",error="invalid_token"'
        return Response(401, [("www-authenticate", 'Basic realm="r"'), ("www-authenticate", bearer)])

    registry.override = guarded
    assert (await client.manifest(reference(registry), "v1"))[1] == b"{}"
    valid = "taken back"
    assert (await client.manifest(reference(registry), "v1"))[1] == b"{}"
    assert valid == "T2"


@pytest.mark.parametrize("habit", ["basic first", "query", "503", "taken back", "issued_at"])
async def test_each_habit_of_token_servers_by_itself(registry: FakeRegistry, client: Registry, habit: str) -> None:
    registry.manifests["v1"] = (OCI_MANIFEST, b"{}")
    realm = f"http://{registry.host}/token" + ("?account=x" if habit == "query" else "")
    challenges = ['Basic realm="r"'] * (habit == "basic first") + [f'Bearer realm="{realm}",service="s"']
    stumbles = [Response(503)] * (habit == "503")
    issued = {"issued_at": "2020-01-01T00:00:00Z"} if habit == "issued_at" else {}
    token = "first"

    async def guarded(request: Request) -> Reply | None:
        if request.path != "/token":
            is_valid = request.headers.get("authorization") == f"Bearer {token}"
            return None if is_valid else Response(401, [("www-authenticate", one) for one in challenges])
        if habit == "query" and set(request.query()) != {"account", "service", "scope"}:
            return Response(400)
        return (
            stumbles.pop() if stumbles else Response(body=orjson.dumps({"token": token, "expires_in": 3600, **issued}))
        )

    registry.override = guarded
    assert (await client.manifest(reference(registry), "v1"))[1] == b"{}"
    if habit in {"taken back", "issued_at"}:
        token = "second"
    assert (await client.manifest(reference(registry), "v1"))[1] == b"{}"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("7", 7),
        ("90", 90),
        ("Wed, 21 Oct 2015 07:28:00 GMT", 0),
        ("soon", 0.4),
        ("", 0.4),
    ],
)
async def test_how_long_a_registry_wants_to_be_left_alone(
    registry: FakeRegistry, text: str, seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    slept: list[float] = []

    async def sleep(_: SystemClock, pause: float) -> None:
        slept.append(pause)

    monkeypatch.setattr(FastClock, "sleep", sleep)
    registry.manifests["v1"] = (OCI_MANIFEST, b"{}")
    registry.override = once(Response(429, [("retry-after", text)] if text else []))
    client = Registry(registry.host, Credentials(), FastClock(), plain_http=True)
    await client.manifest(reference(registry), "v1")
    await client.close()
    assert slept == [pytest.approx(seconds)]


# -------------------------------------------------------------------------------------------------- mirrors and proxies
@pytest.mark.slow
@pytest.mark.root
async def test_a_mirror_is_asked_first_and_the_registry_when_it_fails(
    registry: FakeRegistry, store: ImageStore, tmp_path: Path
) -> None:
    image(registry, {"f": b"content"})
    certs = tmp_path / "certs.d" / "registry.example"
    certs.mkdir(parents=True)
    mirror = FakeRegistry()
    server = HttpServer(mirror.handle, [TCPListener("127.0.0.1", 0, None)])
    async with StandaloneHost("mirror") as host:
        await server.start(host)
        port = server.addresses[0][1]
        (certs / "hosts.toml").write_text(f"""
server = "http://{registry.host}"
[host."http://127.0.0.1:{port}/cache"]
capabilities = ["pull", "resolve"]
header = {{ x-team = "a" }}
""")
        pull = transfer(store, tmp_path, tmp_path / "certs.d")
        credentials = {"username": "me", "password": "secret"}
        found = await pull.pull("registry.example/team/app:v1", credentials)
        assert found.tags == ["registry.example/team/app:v1"]
        first = mirror.requests[0]
        assert (first.path, first.query()) == ("/cache/v2/team/app/manifests/v1", {"ns": ["registry.example"]})
        assert first.headers.get("x-team") == "a"
        assert all(request.headers.get("authorization") == "" for request in mirror.requests)
        asked = len(registry.requests)
        store.remove(found)
        mirror.blobs, mirror.manifests = registry.blobs, registry.manifests
        await pull.pull("registry.example/team/app:v1", credentials)
        assert len(registry.requests) == asked
        await server.stop()


def test_hosts_toml(tmp_path: Path) -> None:
    (tmp_path / "a.example_5000_").mkdir()
    (tmp_path / "_default").mkdir()
    (tmp_path / "a.example_5000_" / "hosts.toml").write_text("""
ca = "own.crt"
skip_verify = true
[host."mirror.example"]
  capabilities = ["pull"]
  client = [["c.cert", "c.key"], "both.pem"]
  dial_timeout = "1.5s"
[host."http://other.example:80/v2/prefix"]
  override_path = true
""")
    first, second, own = hosts_of("a.example:5000", [tmp_path / "none", tmp_path], plain_http=False)
    assert (first.origin, first.path, first.capabilities) == ("https://mirror.example", "/v2", {"pull"})
    assert first.client_pairs[0] == (tmp_path / "a.example_5000_/c.cert", tmp_path / "a.example_5000_/c.key")
    assert first.client_pairs[1][0] == first.client_pairs[1][1]
    assert first.dial_seconds == 1.5
    assert (second.origin, second.path) == ("http://other.example:80", "/v2/prefix")
    assert (own.origin, own.skip_verify) == ("https://a.example:5000", True)
    assert own.ca_files == (tmp_path / "a.example_5000_" / "own.crt",)
    (tmp_path / "_default" / "x.crt").touch()
    (hub,) = hosts_of("docker.io", [tmp_path], plain_http=False)
    assert (hub.host, hub.ca_files) == ("registry-1.docker.io", (tmp_path / "_default" / "x.crt",))
    assert hosts_of("b.example", [], plain_http=True)[0].origin == "http://b.example"


@pytest.mark.parametrize(
    ("url", "exceptions", "is_proxied"),
    [
        ("https://registry.example", "", True),
        ("https://registry.example", "example", False),
        ("https://registry.example", "other.example, .example", False),
        ("https://example", ".example", True),
        ("https://registry.example:5000", "registry.example:5000", False),
        ("https://registry.example", "registry.example:5000", True),
        ("https://10.1.2.3", "10.0.0.0/8", False),
        ("https://11.1.2.3", "10.0.0.0/8", True),
        ("https://registry.example", "*", False),
        ("https://127.0.0.1:5000", "", False),
        ("http://registry.example", "", False),
    ],
)
def test_what_goes_by_the_proxy(url: str, exceptions: str, is_proxied: bool) -> None:
    environment = {"https_proxy": "proxy.example:3128", "NO_PROXY": exceptions}
    assert proxy_for(Origin.parse(url), environment) == ("http://proxy.example:3128" if is_proxied else "")


async def test_a_pull_goes_by_the_proxy(registry: FakeRegistry, monkeypatch: pytest.MonkeyPatch) -> None:
    """The registry's name is known to the proxy only."""
    registry.manifests["v1"] = (OCI_MANIFEST, b"{}")
    monkeypatch.setenv("HTTP_PROXY", f"http://user:word@{registry.host}")
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.delenv("no_proxy", raising=False)
    client = Registry("registry.invalid", Credentials(), FastClock(), plain_http=True)
    found = await client.manifest(parse_reference("registry.invalid/team/app:v1"), "v1")
    await client.close()
    assert found[1] == b"{}"
    assert registry.requests[0].headers.get("host") == "registry.invalid"
    assert registry.requests[0].headers.get("proxy-authorization") == "Basic dXNlcjp3b3Jk"


def verified(store: ImageStore, tmp_path: Path, running: dict, failures: dict) -> Transfer:
    verifiers = Verifiers(running, failures, SystemClock())
    return Transfer(store, ContentStore(tmp_path / "content"), host_platform(), FastClock(), (), (), verifiers)


@pytest.mark.parametrize("reason", ["exit code 1.: no", "No such file", "did not start: broken"])
async def test_verifiers_fail_closed(registry: FakeRegistry, store: ImageStore, tmp_path: Path, reason: str) -> None:
    image(registry, {"f": b"content"})
    if "exit" in reason:
        (tmp_path / "bin").mkdir()
        (tmp_path / "bin/judge").write_text("#!/bin/sh\ngrep -q $4 && echo no; exit 1")
        (tmp_path / "bin/judge").chmod(0o755)
    pull = verified(
        store,
        tmp_path,
        {"bindir": BindirVerifier(str(tmp_path / "bin"))},
        {"other": "broken"} if "start" in reason else {},
    )
    with pytest.raises(VerificationError, match=reason):
        await pull.pull(str(reference(registry)), {})
    assert [path for path in (tmp_path / "content").rglob("*") if path.is_file()] == store.all() == []


@pytest.mark.slow
@pytest.mark.root
async def test_what_was_verified_is_pulled(registry: FakeRegistry, store: ImageStore, tmp_path: Path) -> None:
    class MovesTheTag:
        async def verify(self, *_) -> None:
            image(registry, {"f": b"changed"})

    async def collect(_: Request) -> None:
        store.collect()

    manifest, registry.override = image(registry, {"f": b"content"}), collect
    pulled = await verified(store, tmp_path, {"mover": MovesTheTag()}, {}).pull(str(reference(registry)), {})
    assert pulled.manifest == digest_of(manifest)
    assert store.is_whole(pulled)


async def test_the_example_verifier(registry: FakeRegistry, client: Registry) -> None:
    example = runpy.run_path(str(Path(__file__).parents[3] / "examples/runtime-plugins/edge_plugins.py"))
    repository, candidates = Repository(reference(registry), [client]), []
    for size in (1, 200_000):
        image(registry, {"f": os.urandom(size)})
        top = await repository.resolve()
        registry.manifests[top.digest] = registry.manifests["v1"]
        candidates.append((reference(registry), top, repository))
    await check_verifier(example["SizeLimit"](0.1), *candidates)


async def test_a_refused_name_is_told_in_the_registrys_words(registry, client):
    async def refuse(_request):
        return Response(403, body=orjson.dumps({"errors": [{"code": "DENIED", "message": 'no "a" for you'}]}))

    registry.override = refuse
    with pytest.raises(PermissionDeniedError, match=r'DENIED: no "a" for you$'):
        await client.resolve(reference(registry))

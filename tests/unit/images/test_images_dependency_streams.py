"""The dependency proxy with slow upstreams, and what it passes on of Python's simple repository API."""

import asyncio
import contextlib
import hashlib
import io
import json
import random
import sys
import zipfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.programs import run_program
from sextant._shared.images.building.python import pip_command
from sextant._shared.images.registry.dependencies import cache
from sextant._shared.images.registry.dependencies.upstream import Upstream as UpstreamClient
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, TransportError
from tests.support.package_indexes import PackageIndex
from tests.support.peers import peer
from tests.support.registries import serving
from tests.support.registry_mocks import basic, mock_registry
from tests.support.waits import until
from tests.unit.images.test_images_dependencies import pip_download, records

JSON = "application/vnd.pypi.simple.v1+json"
OLD, NEW = "greet-1.0-py3-none-any.whl", "greet-2.0-py3-none-any.whl"
WHEEL, ZIP = (f"files/{OLD}", f"/pypi/simple/greet/{OLD}"), ("go/example.com/m/@v/v1.0.0.zip",) * 2


class Upstream:
    """Serves a PackageIndex with a page in JSON. The second half of the file ``slow`` waits for ``resumed``."""

    def __init__(self, index, server):
        self.index, self.server, self.slow, self.resumed = index, server, "", asyncio.Event()
        self.settings = index.settings(int(server.host.rpartition(":")[2]))
        self.announces_sizes = True
        source = f"# {random.Random(1).randbytes(20_000).hex()}\n"
        index.add_module("example.com/m", "v1.0.0", source)
        for version in ("1.0", "2.0"):
            index.add_wheel("greet", version, source)
        self.files = [self._entry(OLD, 2020), self._entry(NEW, 2024)]
        server.override = self._answer

    def read(self, name):
        return (self.index.root / name).read_bytes()

    def _entry(self, name, year):
        data = self.read(f"files/{name}")
        metadata = zipfile.ZipFile(io.BytesIO(data)).read(f"{name.partition('-py3')[0]}.dist-info/METADATA")
        self.index.write(f"files/{name}.metadata", metadata)
        return {
            "filename": name,
            "url": f"../../files/{name}",
            "hashes": {"sha256": hashlib.sha256(data).hexdigest()},
            "size": len(data),
            "upload-time": f"{year}-01-02T03:04:05.000006Z",
            "core-metadata": {"sha256": hashlib.sha256(metadata).hexdigest()},
        }

    async def _answer(self, request):
        if request.path == "/simple/greet/":
            return Response(200, [("content-type", JSON)], json.dumps({"files": self.files}).encode())
        if not (self.index.root / request.path[1:]).is_file():
            return Response(404)
        data = self.read(request.path[1:])

        async def halves():
            yield data[: len(data) // 2]
            if request.path[1:] == self.slow:
                await self.resumed.wait()
            yield data[len(data) // 2 :]

        return Response(200, [("content-length", str(len(data)))] * self.announces_sizes, halves())

    @property
    def downloads(self):
        return [request.path.removeprefix("/files/") for request in self.server.requests if "/files/" in request.path]


@pytest.fixture
async def upstream(tmp_path):
    async with mock_registry() as server:
        yield Upstream(PackageIndex(tmp_path / "upstream"), server)


@pytest.fixture
async def proxy(upstream, tmp_path):
    async with serving(tmp_path, **upstream.settings) as served:
        yield served


async def get(served, path, **headers):
    client = HttpClient(f"http://{served.address}")
    try:
        return await client.request("GET", f"/{path.lstrip('/')}", headers=headers.items())
    finally:
        await client.close()


@pytest.mark.parametrize("announces_sizes", [True, False], ids=["length", "chunked"])
@pytest.mark.parametrize("is_genuine", [True, False], ids=["genuine", "forged"])
@pytest.mark.parametrize(("name", "path"), [WHEEL, ZIP], ids=["wheel", "module"])
async def test_a_slow_file_is_streamed_and_ends_only_if_it_is_verified(
    upstream, proxy, monkeypatch, name, path, is_genuine, announces_sizes
):
    monkeypatch.setattr(cache, "_QUIET_SECONDS", 0, raising=False)
    upstream.slow, upstream.announces_sizes, data = name, announces_sizes, upstream.read(name)
    if not is_genuine:
        upstream.index.write(name, data := data.replace(b"# ", b"#!", 1))
    http, bodies = RegistryHttp(RegistryHost(proxy.address, "http"), SystemClock(), silence=10), []
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(http.close)
        replies = [await http.send("GET", f"http://{proxy.address}/{path.lstrip('/')}", []) for _ in range(2)]
        beginnings = [await reply.read() for reply in replies]
        upstream.resumed.set()
        for reply, beginning in zip(replies, beginnings, strict=True):
            body = beginning
            with contextlib.nullcontext() if is_genuine else pytest.raises(TransportError):
                while piece := await reply.read():
                    body += piece
            await reply.close()
            bodies.append(body)
    assert all(beginnings)
    assert bodies == [data] * 2 if is_genuine else max(map(len, bodies)) <= len(data) - 1024
    assert [request.path[1:] for request in upstream.server.requests].count(name) == 1
    assert (len(records(proxy, "fetch")), bool(records(proxy, "rejected"))) == (is_genuine, not is_genuine)


async def test_a_page_in_json_has_what_the_upstream_has(upstream, tmp_path):
    upstream.files[0]["dist-info-metadata"] = upstream.files[0].pop("core-metadata")
    async with serving(tmp_path, **upstream.settings, deny_dependency=("pypi:greet>=2",)) as proxy:
        reply = await get(proxy, "pypi/simple/Greet/", accept=f"{JSON}, text/html;q=0.01")
        html = (await get(proxy, "pypi/simple/greet/")).body.decode()
        assert (await get(proxy, f"pypi/simple/greet/{NEW}.metadata")).status == 403
    assert (reply.headers.get("content-type"), reply.headers.get("vary")) == (JSON, "accept")
    page, given = json.loads(reply.body), dict(upstream.files[0])
    given["core-metadata"] = given.pop("dist-info-metadata")
    assert (page["meta"], page["name"], page["versions"]) == ({"api-version": "1.1"}, "greet", ["1.0", "2.0"])
    assert page["files"][0] == given | {"url": WHEEL[1]}
    assert ("is denied" in page["files"][1]["yanked"], "core-metadata" in page["files"][1]) == (True, False)
    assert html.count(f'data-core-metadata="sha256={given["core-metadata"]["sha256"]}"') == 1
    assert {request.headers.get("user-agent")[:8] for request in upstream.server.requests} == {"sextant/"}


@pytest.mark.parametrize(
    ("accept", "content_type"),
    [
        ("*/*", "text/html"),
        (f"text/html, {JSON};q=0.5", "text/html"),
        (f"{JSON}; q=0", "text/html"),
        ("application/vnd.pypi.simple.latest+JSON", JSON),
        ("application/vnd.pypi.simple.v1+html", "application/vnd.pypi.simple.v1+html"),
    ],
)
async def test_the_form_of_a_page_is_negotiated(proxy, accept, content_type):
    reply = await get(proxy, "pypi/simple/greet/", accept=accept)
    assert reply.headers.get("content-type").partition(";")[0] == content_type


@pytest.mark.slow
@given(st.lists(st.sampled_from([JSON, "text/html", ",", ";", "q=", "0.5", "nan", " ", "é"])).map("".join))
def test_any_accept_header_gets_a_form(accept):
    from sextant._shared.images.registry.dependencies.simple_pages import negotiate

    assert negotiate(accept) in {JSON, "text/html"}


async def test_metadata_is_verified_and_a_cached_wheel_has_its_own(upstream, proxy):
    genuine = upstream.read(f"files/{OLD}.metadata")
    upstream.index.write(f"files/{OLD}.metadata", genuine + b"Requires-Dist: other\n")
    upstream.files[1]["core-metadata"] = True
    paths = [f"{WHEEL[1]}.metadata", f"pypi/simple/greet/{NEW}.metadata", WHEEL[1]]
    assert [(await get(proxy, path)).status for path in paths] == [502, 404, 200]
    assert (await get(proxy, paths[0])).body == genuine
    assert upstream.downloads == [f"{OLD}.metadata", OLD]


@pytest.mark.parametrize(("name", "path"), [WHEEL, ZIP], ids=["wheel", "module"])
async def test_a_range_of_a_file(upstream, proxy, name, path):
    reply = await get(proxy, path, range="bytes=-100")
    assert (reply.status, reply.body) == (206, upstream.read(name)[-100:])
    assert (await get(proxy, path, range="bytes=999999-")).status == 416


@pytest.mark.long
async def test_pip_reads_the_metadata_first(upstream, proxy):
    assert (await pip_download(proxy, "greet<2"))[0] == [OLD]
    version = (await run_program(*pip_command(), "--version")).out.split()[1]
    knows_pep_714 = [int(part) for part in version.split(b".")[:2]] >= [23, 2]  # Debian 12 has 23.0
    assert upstream.downloads == ([f"{OLD}.metadata", OLD] if knows_pep_714 else [OLD])


@pytest.mark.slow
async def test_uv_resolves_by_upload_time_without_a_wheel(upstream, proxy):
    options = ["--no-config", "--no-cache", "--no-python-downloads", f"--python={sys.executable}", "--no-header"]
    options += [f"--default-index=http://{proxy.address}/pypi/simple", "--exclude-newer=2022-01-01"]
    done = await run_program(peer("uv"), "pip", "compile", "-", *options, stdin=b"greet\n")
    assert (done.out.decode().split(), upstream.downloads) == (["greet==1.0"], [f"{OLD}.metadata"]), done.err


async def test_a_link_that_spells_the_upstream_differently_gets_its_login(upstream):
    port = upstream.server.host.rpartition(":")[2]
    client = UpstreamClient(f"http://me:secret@localhost:{port}/simple", SystemClock())
    try:
        await client.read(f"http://LOCALHOST:{port}/files/{OLD}")
    finally:
        await client.close()
    assert upstream.server.authorizations == {basic("me:secret")}


@pytest.mark.parametrize(("name", "path"), [WHEEL, ZIP], ids=["wheel", "module"])
async def test_a_mismatch_is_recorded_although_no_client_follows_the_file(
    upstream, proxy, monkeypatch, caplog, name, path
):
    monkeypatch.setattr(cache, "_QUIET_SECONDS", 0)
    upstream.slow = name
    upstream.index.write(name, upstream.read(name).replace(b"# ", b"#!", 1))
    client = HttpClient(f"http://{proxy.address}")
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        assert (await client.request("HEAD", f"/{path.lstrip('/')}")).status == 200
    upstream.resumed.set()
    await until(lambda: "is not cached" in caplog.text)
    assert len(records(proxy, "rejected")) == 1

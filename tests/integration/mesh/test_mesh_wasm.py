"""WasmPlugins: their modules are verified like images, and a real Envoy runs them."""

import asyncio
import base64
import contextlib
import gzip
import hashlib
import json
import random

import pytest
import pytest_asyncio

from sextant._cluster.addons.imagepolicy.definition import POLICIES, manifests
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.images.artifacts import push_artifact
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.signing.attach import sign
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, NAMESPACES, SECRETS
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.wasm_modules import WASM_MODULE, Module, module_of, module_request
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.sources.files import apply, configs_of
from sextant._systems.mesh.sources.module_cache import ModuleCache
from sextant._systems.mesh.sources.wasm import FETCH_SECONDS, MAX_MODULE_BYTES, WasmFetcher, unpack
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import EXTENSION
from sextant._tools.testkit.mesh import MeshError
from tests.support.apiservers import bare_cluster, eventually
from tests.support.egress import allow
from tests.support.injected_mesh import InjectedMesh
from tests.support.meshes import needs_envoy, obj, world_of
from tests.support.registries import BY_KEY, KEY, policy, serving
from tests.support.waits import becomes

wasmtime = pytest.importorskip("wasmtime")
pytestmark = [*needs_envoy, pytest.mark.asyncio(loop_scope="module")]
STAMP = bytes(
    wasmtime.wat2wasm("""
(module  ;; A Proxy-Wasm filter that appends its configuration to the request's header x-plugin.
  (import "env" "proxy_get_buffer_bytes" (func $buffer (param i32 i32 i32 i32 i32) (result i32)))
  (import "env" "proxy_add_header_map_value" (func $add (param i32 i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 0) "x-plugin")
  (global $free (mut i32) (i32.const 65536))
  (global $root (mut i32) (i32.const 0))
  (func $slot (param i32) (result i32) (i32.add (i32.const 16) (i32.mul (local.get 0) (i32.const 8))))
  (func (export "proxy_abi_version_0_2_1"))
  (func (export "proxy_on_memory_allocate") (param i32) (result i32)
    (global.get $free) (global.set $free (i32.add (global.get $free) (local.get 0))))
  (func (export "proxy_on_context_create") (param i32 i32) (global.set $root (call $slot (local.get 1))))
  (func (export "proxy_on_configure") (param i32 i32) (result i32)
    (drop (call $buffer (i32.const 7) (i32.const 0) (local.get 1)
      (call $slot (local.get 0)) (i32.add (call $slot (local.get 0)) (i32.const 4))))
    (i32.const 1))
  (func (export "proxy_on_request_headers") (param i32 i32 i32) (result i32)
    (drop (call $add (i32.const 0) (i32.const 0) (i32.const 8)
      (i32.load (global.get $root)) (i32.load offset=4 (global.get $root))))
    (i32.const 0)))
""")
)
SHA256 = hashlib.sha256(STAMP).hexdigest()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site():
    """A web server's URL, and an event that its path /slow waits for."""
    released = asyncio.Event()

    async def serve(request):
        if request.path == "/slow":
            await released.wait()
        bodies = {"/stamp": STAMP, "/slow": gzip.compress(STAMP), "/broken": STAMP[:40]}
        return Response(200, [], bodies[request.path]) if request.path in bodies else Response(404)

    server = HttpServer(serve, [TCPListener("127.0.0.1", 0)])
    async with running({"site": server}):
        yield f"http://127.0.0.1:{server.addresses[0][1]}", released


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with InjectedMesh() as found:
        await found.service("web", sidecar=True)
        yield found


def plugin(url, more="", name="it"):
    return obj(
        "WasmPlugin",
        f"selector: {{matchLabels: {{app: web}}}}, url: '{url}', pluginConfig: {{name: {name}}}, {more}",
        name,
    )


async def ends_in(mesh, wanted):
    """Wait until a request has this status, or succeeds after passing the plugins of these names."""

    async def outcome():
        answer = await mesh.get("http://web/")
        stamps = json.loads(f"[{answer.received.get('x-plugin', '')}]")
        return [stamp["name"] for stamp in stamps] if answer.status == 200 else answer.status

    await becomes(outcome, wanted)


async def test_plugins_run_by_phase_and_priority_where_they_match(mesh, site):
    url = f"{site[0]}/stamp"
    await mesh.apply(
        plugin(url, "", "last"),
        plugin(url, f"phase: AUTHZ, priority: 1, sha256: '{SHA256}'", "low"),
        plugin(url, "phase: AUTHZ, priority: 2", "high"),
        plugin(
            url, f"phase: AUTHN, match: [{{mode: SERVER, ports: [{{number: {mesh.addresses['web-v1'][1]}}}]}}]", "first"
        ),
        plugin(url, "match: [{mode: CLIENT}, {ports: [{number: 1}]}]", "elsewhere"),
    )
    await ends_in(mesh, ["first", "high", "low", "last"])
    assert mesh.explain("http://web/")


async def test_a_plugin_before_authorization_can_satisfy_it_and_one_after_it_cannot(mesh, site):
    needs_stamp = obj("AuthorizationPolicy", "rules: [{when: [{key: 'request.headers[x-plugin]', values: ['*']}]}]")
    for phase, wanted in (("AUTHZ", ["it"]), ("STATS", 403)):
        await mesh.apply(plugin(f"{site[0]}/stamp", f"phase: {phase}"), needs_stamp)
        await ends_in(mesh, wanted)


async def test_a_plugin_without_a_verified_module_denies_unless_it_fails_open(mesh, site):
    for more, path in ((f"sha256: '{'a' * 64}'", "/stamp"), ("", "/missing")):
        await mesh.apply(plugin(site[0] + path, more))
        await ends_in(mesh, 403)
        await mesh.apply(plugin(site[0] + path, f"failStrategy: FAIL_OPEN, {more}"))
        await ends_in(mesh, [])
    await mesh.apply(plugin(f"{site[0]}/missing", "type: NETWORK, match: [{mode: SERVER}]", "network"))
    await ends_in(mesh, 503)


async def test_a_proxy_keeps_its_plugin_while_the_next_module_is_fetched(mesh, site):
    url, released = site
    await mesh.apply(plugin(f"{url}/stamp"))
    await ends_in(mesh, ["it"])
    following = plugin(f"{url}/slow")
    following["spec"]["pluginConfig"]["name"] = "next"
    await mesh.apply(following)
    assert (await mesh.get("http://web/")).received["x-plugin"] == '{"name":"it"}'
    released.set()
    await ends_in(mesh, ["next"])


async def test_a_module_that_envoy_cannot_load_denies(mesh, site):
    with pytest.raises(MeshError, match="Unable to create Wasm"):  # noqa: PT012 - either call may see the rejection
        await mesh.apply(plugin(f"{site[0]}/broken", name="broken"))
        await mesh.settle()
    await ends_in(mesh, 403)


async def fetched(client, url, namespace="default", **spec):
    """Return what the control plane of a cluster makes of a stored plugin."""
    world, changed = world_of(), asyncio.Event()
    world.put(Config("Namespace", "", "strict", {}, {"policy.sigstore.dev/include": "true"}))
    world.put(config := Config("WasmPlugin", namespace, "it", {"url": url, **spec}, uid="1", generation=1))
    async with StandaloneHost("mesh") as host:
        WasmFetcher(world, lambda _: changed.set(), host, client).review()
        await changed.wait()
    module = module_of(world, config)
    return module.error or base64.b64decode(module.code)


async def test_registries_obey_the_egress_policy_digests_and_image_policies(tmp_path, site):
    async with bare_cluster() as cluster, serving(tmp_path) as registry:
        client, place = cluster.client(), f"oci://{registry.address}"
        async with registry.open("artifact:1") as repository:
            top = await push_artifact(repository, STAMP, "application/vnd.module.wasm.content.layer.v1+wasm")
            await sign(repository, top, KEY, "referrers")
        write_archive(tmp_path / "it.tar", [write_layer({"plugin.wasm": FileEntry(STAMP)})], name="image:1", config={})
        async with registry.open("image:1") as repository:
            await load_image(tmp_path / "it.tar", ContentStore(tmp_path / "content")).push(repository)
        for url in (f"{place}/artifact:1", f"{site[0]}/stamp"):
            assert "sextant-egress" in await fetched(client, url)
        await allow(client, registry.address)
        assert await fetched(client, f"{registry.address}/image:1") == STAMP
        assert await fetched(client, f"{place}/artifact:1", sha256=top.digest.removeprefix("sha256:")) == STAMP
        assert "the plugin expects" in await fetched(client, f"{place}/artifact:1", sha256=SHA256)
        assert "no matching policies" in await fetched(client, f"{place}/artifact:1", "strict")
        assert "image policies need oci://" in await fetched(client, "file:///plugin.wasm", "strict")
        await client.create(
            NAMESPACES, {"metadata": {"name": "new", "labels": {"policy.sigstore.dev/include": "true"}}}
        )
        assert "no matching policies" in await fetched(client, f"{place}/artifact:1", "new")  # not yet in the model
        await client.create(CUSTOMRESOURCEDEFINITIONS, manifests()[-1])
        await eventually(client.create, POLICIES, policy(BY_KEY))
        assert await fetched(client, f"{place}/artifact:1", "strict") == STAMP
        assert "no signatures found" in await fetched(client, f"{place}/image:1")


async def test_a_pull_secret_is_presented_and_its_module_is_kept_from_anonymous_clients():
    presented = []

    async def private(request):
        presented.append(request.headers.get("authorization"))
        return Response(401, [("www-authenticate", 'Basic realm="private"')])

    server = HttpServer(private, [TCPListener("127.0.0.1", 0)])
    async with bare_cluster() as cluster, running({"registry": server}):
        host = f"127.0.0.1:{server.addresses[0][1]}"
        client = cluster.client()
        await allow(client, host)
        assert "no Secret default/pull" in await fetched(client, f"{host}/it:1", imagePullSecret="pull")
        login = {".dockerconfigjson": json.dumps({"auths": {host: {"username": "a", "password": "b"}}})}
        await client.create(SECRETS, {"metadata": {"name": "pull", "namespace": "default"}, "stringData": login})
        await fetched(client, f"{host}/it:1", imagePullSecret="pull")
    assert "Basic YTpi" in presented
    world = world_of(obj("WasmPlugin", "url: private.test/it, imagePullSecret: pull"))
    outcome = {
        "request": module_request(world.all("WasmPlugin")[0]),
        "module": Module(base64.b64encode(STAMP).decode()),
    }
    world.put(Config(WASM_MODULE, "default", "it", outcome))
    for is_authenticated in (True, False):
        (served,) = snapshot_for(world, Workload(is_authenticated=is_authenticated), ())[EXTENSION].resources.values()
        assert (STAMP in served.body) == is_authenticated


async def test_an_invalid_plugin_is_refused_and_fails_closed_and_a_failed_fetch_is_a_finding():
    world = world_of()
    (reason,) = apply(
        world, configs_of([obj("WasmPlugin", "selector: {matchLabels: {a: b}}, url: it.test/a, phase: FIRST")])
    )
    assert "phase" in reason
    assert not snapshot_for(world, Workload(), ())[EXTENSION].resources
    (served,) = snapshot_for(world, Workload(label_items=frozenset({("a", "b")})), ())[EXTENSION].resources.values()
    assert document_of(served)["typed_config"]["rules"] == {}
    world = world_of(obj("WasmPlugin", f"url: 'file:///a.wasm', sha256: '{SHA256}'"))
    async with StandaloneHost("mesh") as host:
        WasmFetcher(world, lambda _: None, host).review()
        await becomes(lambda: any("cannot be checked" in finding.message for _, finding in analyze(world)))


async def test_the_modules_of_a_namespace_are_limited_together(site, monkeypatch):
    monkeypatch.setattr("sextant._systems.mesh.sources.wasm.MAX_NAMESPACE_BYTES", 2 * len(STAMP) + 4)
    world = world_of(*(obj("WasmPlugin", f"url: '{site[0]}/stamp'", name) for name in ("a", "b", "c", "other/d")))
    async with StandaloneHost("mesh") as host:
        WasmFetcher(world, lambda _: None, host).review()
        await becomes(lambda: all(module_of(world, one) for one in world.all("WasmPlugin")))
    assert [one.namespace for one in world.all("WasmPlugin") if module_of(world, one).error] == ["default"]


async def test_fetches_take_turns_and_a_queue_holds_no_proxy_beyond_the_time_limit(monkeypatch):
    monkeypatch.setattr("sextant._systems.mesh.sources.wasm.MAX_FETCHES", 3)
    monkeypatch.setattr("sextant._systems.mesh.sources.wasm.MAX_NAMESPACE_FETCHES", 2)
    asked, released, clock = [], asyncio.Event(), VirtualClock()

    async def serve(request):
        asked.append(request.path[1])
        await released.wait()
        return Response(200, [], STAMP)

    def add(*names):
        for name in names:
            world.put(Config("WasmPlugin", name[0], name, {"url": f"http://127.0.0.1:{server.addresses[0][1]}/{name}"}))
        fetcher.review()

    def errors():
        return {found and found.error for found in (module_of(world, one) for one in world.all("WasmPlugin"))}

    server, world = HttpServer(serve, [TCPListener("127.0.0.1", 0)]), world_of()
    async with running({"site": server}), StandaloneHost("mesh", clock=clock) as host:
        fetcher = WasmFetcher(world, lambda _: None, host)
        add("a1", "a2", "a3", "a4", "a5", "a6")
        await becomes(lambda: len(asked) >= 2)
        add("b1")
        await becomes(lambda: asked, ["a", "a", "b"])
        add("c1")
        world.put(local := Config("WasmPlugin", "a", "local", {"url": "file:///a.wasm"}))
        fetcher.review()
        await becomes(lambda: module_of(world, local), Module(path="/a.wasm"))
        assert asked == ["a", "a", "b"]
        world.remove(local.key)
        world.remove(("WasmPlugin", "b", "b1"))
        fetcher.review()
        await becomes(lambda: asked, ["a", "a", "b", "c"])
        await clock.advance(FETCH_SECONDS)
        await becomes(errors, {"no answer within 60 s"})
        released.set()
        await becomes(lambda: sum(not module_of(world, one).error for one in world.all("WasmPlugin")), 4)


async def test_damaged_and_oversized_archives_are_refused():
    archive, chance = write_layer({"plugin.wasm": FileEntry(STAMP)}), random.Random(1)
    assert unpack(gzip.compress(archive)) == STAMP
    with pytest.raises(ImageError, match="unpacks to more than"):
        unpack(gzip.compress(bytes(MAX_MODULE_BYTES + 1), 1))
    for whole in (archive, gzip.compress(archive)) * 100:
        damaged = bytearray(whole[: chance.randrange(1, 2000)])
        damaged[chance.randrange(len(damaged))] ^= 0xFF
        with contextlib.suppress(ImageError):
            assert unpack(bytes(damaged)).startswith(b"\0asm")


async def test_a_restart_uses_the_kept_module_until_its_source_fails_verification(tmp_path):
    answers = [Response(200, [], STAMP), Response(404), Response(200, [], STAMP + b"other"), Response(404)]

    async def serve(_request):
        return answers[0]

    async def kept():
        return len(list(tmp_path.glob("*/*.gz")))

    async def restart(copies):
        url = f"http://127.0.0.1:{server.addresses[0][1]}/"
        world = world_of(plugin(url, f"sha256: '{SHA256}'"))
        changed = asyncio.Event()
        async with StandaloneHost("mesh") as host:
            WasmFetcher(world, lambda _: changed.set(), host, cache=ModuleCache(tmp_path, lambda: True)).review()
            await changed.wait()
            await becomes(kept, copies)
        answers.append(answers.pop(0))
        return base64.b64decode(module_of(world, world.all("WasmPlugin")[0]).code)

    server = HttpServer(serve, [TCPListener("127.0.0.1", 0)])
    async with running({"site": server}):
        assert [await restart(copies) for copies in (1, 1, 0, 0, 1)] == [STAMP, STAMP, b"", b"", STAMP]
    ModuleCache(tmp_path, lambda: False).prune([])
    assert await kept() == 1
    ModuleCache(tmp_path, lambda: True).prune([])
    assert await kept() == 0


async def test_a_plugin_that_asks_for_a_signature_is_refused_and_fails_closed():
    world = world_of()
    (reason,) = apply(world, configs_of([obj("WasmPlugin", "url: 'file:///a.wasm', verificationKey: key")]))
    assert "spec.verificationKey: not supported" in reason
    (served,) = snapshot_for(world, Workload(), ())[EXTENSION].resources.values()
    assert document_of(served)["typed_config"]["rules"] == {}

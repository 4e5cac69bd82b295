"""Which images of a release are built, and which at the same time."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.images.building.builder import build_image
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile_builders import clear_cache
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.recipe import Copy, Recipe
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.kinds.project_updates import updates_in
from sextant._tools.project.builds import building
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.contents import Contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Project, Release, read_project
from sextant._tools.project.builds.updates import UpdateRecorder
from sextant._tools.project.errors import DevError
from sextant._tools.project.pipeline import release_builder
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.workloads.translation import Translation


async def build(tmp_path, monkeypatch, build_artifact, sources=(), updates=None):
    """Return the release, output and deliveries. By default web and worker, which share a folder, and api are built."""
    lines, delivered = [], []

    async def deliver(image, name, _access):
        delivered.append((name, image))

    monkeypatch.setattr(release_builder, "build_artifact", build_artifact)
    target = SimpleNamespace(layout=Layout(tmp_path), image_name=lambda name, _: name, deliver=deliver)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), lines.append)
    folders = {"web": "shop", "api": "api", "worker": "shop"}
    sources = sources or [Source(name, tmp_path / folder, BuildKind.RECIPE) for name, folder in folders.items()]
    release = Release(Project(sources, Contents(sources, [], Translation(), None), []), {}, {})
    options = DevOptions(tmp_path, "shop", may_sync=False, may_install=False)
    await release_builder.ReleaseBuilder(options, target, cache, updates).build(release, None, ())
    return release, lines, delivered


async def test_images_are_built_at_once_and_each_only_once(tmp_path, monkeypatch):
    both_running = asyncio.Barrier(2)

    async def build_artifact(source, _options, cache, _sandbox):
        await both_running.wait()
        cache.progress("compiling")
        return Artifact(source, source.directory.name, {}, {}, lambda _: None)

    release, lines, delivered = await build(tmp_path, monkeypatch, build_artifact)
    assert [artifact.source.name for artifact in release.artifacts.values()] == ["web", "api", "worker"]
    assert sorted(delivered) == [("api", "api"), ("web", "shop"), ("worker", "shop")]
    assert sorted(line for line in lines if "compiling" in line) == ["api | compiling", "web | compiling"]


async def test_the_first_failure_ends_the_other_builds(tmp_path, monkeypatch):
    async def build_artifact(source, *_):
        if source.name == "api":
            raise DevError("no such luck")
        await asyncio.Future()

    with pytest.raises(DevError, match="no such luck"):
        await build(tmp_path, monkeypatch, build_artifact)


async def test_builds_of_one_dockerfile_take_turns_and_differ_only_by_declared_arguments(tmp_path, monkeypatch):
    (tmp_path / "Dockerfile").write_text("ARG TAG=1\nFROM base:$TAG\nARG ONE MODE=dev\n")
    arguments = {"web": {"ROLE": "a"}, "worker": {"ROLE": "b"}, "prod": {"MODE": "prod"}, "next": {"TAG": "2"}}
    arguments["proxied"] = {"https_proxy": "http://localhost:3128"}
    sources = [Source(name, tmp_path, BuildKind.DOCKERFILE, build_args=one) for name, one in arguments.items()]
    events = []

    async def build_artifact(source, *_):
        events.append(source.name)
        await asyncio.to_thread(events.append, "ended")
        return Artifact(source, source.name, {}, {}, lambda _: None)

    _, _, delivered = await build(tmp_path, monkeypatch, build_artifact, sources)
    assert events == ["web", "ended", "prod", "ended", "next", "ended", "proxied", "ended"]
    assert dict(delivered)["worker"] == "web"


async def test_a_failure_ends_with_the_lines_of_its_own_build(tmp_path, monkeypatch):
    turn = asyncio.Barrier(2)

    async def build_artifact(source, _options, cache, _sandbox):
        for number in range(30):
            cache.progress(f"line {number}")
            await turn.wait()
        if source.name == "api":
            raise BuildError("building failed")
        await asyncio.Future()

    with pytest.raises(DevError) as failure:
        await build(tmp_path, monkeypatch, build_artifact)
    first, _, *last = str(failure.value).splitlines()
    assert (first, last) == ("building failed", [f"api | line {n}" for n in range(22, 30)])


async def test_a_steps_output_is_repeated_although_its_command_has_the_same_words(tmp_path, monkeypatch):
    verdict = 'Error: building at STEP "RUN echo no luck; exit 3": while running runtime: exit status 3'

    async def build_artifact(source, _options, cache, _sandbox):
        if source.name == "api":
            for line in ("STEP 2/2: RUN echo no luck; exit 3", "no luck", verdict):
                cache.progress(line)
            raise BuildError(f"building failed: {verdict}")
        await asyncio.Future()

    with pytest.raises(DevError) as failure:
        await build(tmp_path, monkeypatch, build_artifact)
    assert str(failure.value).splitlines()[1:] == ["the step's last lines:", "api | no luck"]


@pytest.mark.parametrize(
    ("kind", "file", "text"),
    [
        (BuildKind.DOCKERFILE, "Dockerfile", "FROM scratch\nEXPOSE 8080 443\n"),
        (BuildKind.RECIPE, "image.yaml", "ports: [8080, 443]\n"),
    ],
)
async def test_the_port_that_is_declared_first_comes_first(tmp_path, monkeypatch, kind, file, text):
    config = SimpleNamespace(process={"ExposedPorts": {"443/tcp": {}, "80/tcp": {}, "8080/tcp": {}}})
    for builder in ("build_dockerfile", "build_image"):
        monkeypatch.setattr(building, builder, AsyncMock(return_value=SimpleNamespace(config=lambda: config)))
    (tmp_path / file).write_text(text)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    artifact = await building.build_artifact(Source("shop", tmp_path, kind), building.BuildOptions(), cache)
    assert artifact.ports == [8080, 443, 80]


async def test_a_generated_build_gets_no_secrets_unasked(tmp_path, monkeypatch):
    image = SimpleNamespace(config=lambda: SimpleNamespace(process={}))
    monkeypatch.setattr(building, "build_dockerfile", AsyncMock(return_value=image))
    for name in ("index.html", ".env", ".env.local", ".env.staging", ".env.test", "credentials.json", "ca.pem"):
        (tmp_path / name).touch()
    (tmp_path / "tls.pem").write_text("-----BEGIN PRIVATE KEY-----")
    (tmp_path / ".dockerignore").write_text(".env.test\n!.env.local")
    lines = []
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), lines.append)
    await building.build_artifact(Source("shop", tmp_path, BuildKind.GENERATED), building.BuildOptions(), cache)
    ignore = DockerIgnore(tmp_path, building.build_dockerfile.call_args.args[3])
    given = sorted(file.name for file in tmp_path.iterdir() if file.is_file() and not ignore.excludes(file))
    assert given == [".dockerignore", ".env.local", "ca.pem", "index.html"]
    assert lines[-1].startswith("note: tls.pem may hold secrets and stays out")


async def test_a_failed_build_is_recorded(tmp_path, monkeypatch):
    client = SimpleNamespace(clock=SystemClock(), patch=AsyncMock())
    updates = UpdateRecorder(client, DevOptions(tmp_path, "shop"), "default")
    sources = [Source(name, tmp_path, BuildKind.RECIPE) for name in ("web", "worker")]
    with pytest.raises(BuildError):
        await build(tmp_path, monkeypatch, AsyncMock(side_effect=BuildError("no luck")), sources, updates)
    builds = updates_in(client.patch.await_args.args[2]["data"], "build")
    assert {name: one.error for name, one in builds.items()} == {"web": "no luck", "worker": "no luck"}


async def test_a_waiting_prune_cannot_take_the_cache_between_a_build_and_its_delivery(tmp_path, monkeypatch):
    held, holders_left = [], []
    lock = BuildCache.locked

    @contextlib.asynccontextmanager
    async def counted(cache, *, is_shared):
        async with lock(cache, is_shared=is_shared):
            held.append(cache)
            yield
            held.pop()
            holders_left.append(len(held))

    async def build_artifact(source, *_):
        return Artifact(source, "image", {}, {}, lambda _: None)

    monkeypatch.setattr(BuildCache, "locked", counted)
    _, _, delivered = await build(tmp_path, monkeypatch, build_artifact, [Source("web", tmp_path, BuildKind.RECIPE)])
    assert delivered == [("web", "image")]
    assert holders_left[-2:] == [1, 0], "the build's lock ends while that of the delivery is held"


async def test_a_prepared_image_that_was_pruned_is_built_again(tmp_path, monkeypatch):
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)
    (folder := tmp_path / "web").mkdir()
    (folder / "note").touch()
    source, delivered = Source("web", folder, BuildKind.RECIPE), []

    async def build_artifact(source, *_):
        image = await build_image(Recipe(files=(Copy("note", "/note"),)), folder, cache.content, cache.access)
        return Artifact(source, image, {}, building.input_snapshot(source), lambda _: None)

    async def deliver(image, *_):
        delivered.append(image.parts())

    monkeypatch.setattr(release_builder, "build_artifact", build_artifact)
    target = SimpleNamespace(layout=Layout(tmp_path), image_name=lambda name, _: name, deliver=deliver)
    builder = release_builder.ReleaseBuilder(DevOptions(folder, "web", may_sync=False), target, cache)
    await builder.prepare(source)
    async with cache.locked():
        await clear_cache(cache)
    await builder.build(Release(Project([source], Contents([source], [], Translation(), None), []), {}, {}), None, ())
    assert len(delivered) == 1


@pytest.mark.parametrize(
    ("services", "is_explained"), [("{db: {image: postgres}}", True), ("{web: {build: .}}", False), ("", False)]
)
async def test_a_failed_build_that_no_service_asks_for_says_why_it_was_built(tmp_path, services, is_explained):
    folder = tmp_path / "shop"
    folder.mkdir()
    (folder / "Dockerfile").write_text("ARG FROM\nFROM ${FROM}\n")
    if services:
        (folder / "compose.yaml").write_text(f"services: {services}")
    options = DevOptions(folder, "shop", may_sync=False, may_install=False)
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), [].append)
    builder = release_builder.ReleaseBuilder(options, SimpleNamespace(layout=Layout(tmp_path / "data")), cache)
    with pytest.raises(SextantError, match="Dockerfile:2: expected FROM IMAGE") as failure:
        await builder.build(Release(await read_project(options, "default"), {}, {}), None, ())
    last = str(failure.value).splitlines()[-1]
    assert last.startswith("dev builds shop although no service of compose.yaml asks for it") == is_explained
    assert ("'sextant dev --docker'" in last) == is_explained

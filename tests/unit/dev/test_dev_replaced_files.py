"""A file that becomes a link after it was checked, as a bind mount allows, leads no build out of the project."""

import subprocess
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.programs import run_program
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.host import host_layer
from sextant._shared.images.building.layers import store_layer
from sextant._shared.images.building.recipe import FromHost
from sextant._shared.images.building.secrets import BuildSecrets
from sextant._shared.images.content import ContentStore
from sextant._shared.images.remote.access import Access
from sextant._tools.project.builds import building
from sextant._tools.project.manifests import rendering as manifests
from sextant._tools.project.manifests.private_copies import copy_kustomization
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sources.python_project import PythonProject
from sextant._tools.project.sources.watching import take_snapshot
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.trust.sandbox import BuildSandbox
from tests.support.peers import needs_peer


@pytest.fixture
def shop(tmp_path):
    fill(tmp_path, {"outside": "", "shop/input": "own"})
    (tmp_path / "outside").chmod(0o755)
    return tmp_path / "shop"


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def lead_out(file):
    file.unlink(missing_ok=True)
    file.symlink_to("../outside")


async def build(source):
    top = source.directory.parent
    cache = BuildCache(top / "cache", top / "runtime", Access(), print)
    sandbox = BuildSandbox(Boundary.of(source.directory), top / "data", print, trust=Trust(approves_all=True))
    sandbox.seek_approval = AsyncMock()
    async with cache.locked(is_shared=True):
        await building.build_artifact(source, building.BuildOptions(), cache, sandbox)


def test_python_sources(shop, tmp_path):
    tree = building._source_tree(PythonProject(shop, boundary=Boundary.of(shop)), take_snapshot(shop))
    lead_out(shop / "input")
    with pytest.raises(OutsideProjectError):
        store_layer(tree, ContentStore(tmp_path / "content"))


@pytest.mark.parametrize("name", ["pyproject.toml", "Pipfile", "setup.cfg", "setup.py"])
def test_python_metadata(shop, name):
    lead_out(shop / name)
    with pytest.raises(OutsideProjectError):
        PythonProject(shop, boundary=Boundary.of(shop))


@pytest.mark.parametrize("recipe", ["files: [{from: input, to: /a}]", "base: ./input", "host: {programs: [./input]}"])
async def test_recipes(shop, monkeypatch, recipe):
    (shop / "image.yaml").write_text(recipe)
    monkeypatch.chdir(shop)
    monkeypatch.setattr(building, "check_recipe", lambda *_: lead_out(shop / "input"))
    with pytest.raises(OutsideProjectError):
        await build(Source("shop", shop, BuildKind.RECIPE))


async def test_an_ssh_key_of_the_project(shop):
    (shop / "Dockerfile").write_text("FROM scratch")
    lead_out(shop / "input")
    with pytest.raises(OutsideProjectError):
        await build(Source("shop", shop, BuildKind.DOCKERFILE, secrets=BuildSecrets(ssh={"a": str(shop / "input")})))


def test_only_the_launcher_runs_a_busybox_of_the_project(shop):
    (shop / "busybox").write_text("#!/bin/sh\necho direct")
    (shop / "busybox").chmod(0o755)
    launcher = Mock(command=lambda *_: ["echo", "launched"])
    assert "/usr/bin/launched" in host_layer(FromHost((f"{shop}/busybox",)), launcher)[0]


@pytest.mark.long
def test_the_repository_of_a_package(shop, tmp_path):
    fill(tmp_path, {"shop/.git/HEAD": "own", "other/HEAD": "foreign", "work/a": ""})
    sandbox = BuildSandbox(Boundary.of(shop), tmp_path / "data", print)
    command = sandbox.command(["cat", f"{shop}/.git/HEAD"], tmp_path / "work", built=[shop])
    assert subprocess.check_output(command, cwd="/") == b"own"
    (shop / ".git").rename(shop / "moved")
    (shop / ".git").symlink_to("../other")
    done = subprocess.run(command, cwd="/", capture_output=True, check=False)
    assert (done.stdout, b"has become a link" in done.stderr) == (b"", True)


@pytest.mark.parametrize("marker", ["Chart.yaml", "kustomization.yaml"])
async def test_charts_and_kustomizations(shop, monkeypatch, marker):
    async def render(_place, command):
        lead_out(shop / "input")
        seen.update(Path(word, "input").read_text() for word in command if word.endswith("/shop"))
        return []

    seen = set()
    (shop / marker).write_text("resources: [input]")
    monkeypatch.setattr(manifests, "_render", render)
    await manifests.render_manifests([shop], "shop", "default", Boundary.of(shop))
    assert seen == {"own"}


@pytest.mark.long
@needs_peer("kubectl")
async def test_the_copy_of_a_kustomization_renders_alike(shop, tmp_path):
    plugin = "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: a}, path: patch.yaml}"
    files = {
        "dev/kustomization.yaml": "resources: [../linked]\ntransformers: [plugins/a.yaml]",
        "dev/plugins/a.yaml": plugin,
        "dev/patch.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {c: d}}",
        "base/kustomization.yaml": "configMapGenerator: [{name: a, files: [key=a file], envs: [.env]}]",
        "base/a file": "text",
        "base/.env": "A=b",
        "base/unused": "",
    }
    fill(shop, files)
    (shop / "linked").symlink_to("base")
    (copied,) = await manifests.render_manifests([shop / "dev"], "shop", "default", Boundary.of(shop))
    assert copied.obj["data"] == {"key": "text", "A": "b", "c": "d"}
    assert not (copy_kustomization(shop / "base", Boundary.of(shop), tmp_path / "work") / "unused").exists()


@pytest.mark.long
@needs_peer("kubectl")
async def test_a_kustomization_may_name_its_project_by_absolute_paths(shop):
    overlay = f"""
        resources: [{shop}/own.yaml, "file://{shop}//base?ref=main"]
        configMapGenerator: [{{name: c, files: [text={shop}/input], literals: [path={shop}/input]}}]"""
    own = "{apiVersion: v1, kind: ConfigMap, metadata: {name: own}, data: {a: b}}"
    base = "configMapGenerator: [{name: base, literals: [c=d]}]"
    fill(shop, {"kustomization.yaml": overlay, "own.yaml": own, "base/kustomization.yaml": base})
    for command in ("init -b main", "add base", "-c user.name=a -c user.email=a@example.com commit -m base"):
        assert (await run_program("git", "-C", str(shop), *command.split())).code == 0
    rendered = await manifests.render_manifests([shop], "shop", "default", Boundary.of(shop))
    assert [one.obj["data"] for one in rendered] == [{"c": "d"}, {"text": "own", "path": f"{shop}/input"}, {"a": "b"}]

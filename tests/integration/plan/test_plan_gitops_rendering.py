"""The real helm and kustomize, on copies of untrusted charts and kustomizations."""

import json
import subprocess
from pathlib import Path

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.rendering import HelmInput, Renderer
from sextant._tools.plan.gitops.staging import remote_base
from sextant._tools.plan.tools import UnavailableError
from tests.support.gitops_sources import archive, chart_files, config_map, offline_sources, write_tree
from tests.support.peers import needs_peer

pytestmark = needs_peer("helm", "kubectl")


def builtin(kind, **settings):
    return yamlio.dump({"apiVersion": "builtin", "kind": kind, "metadata": {"name": "x"}, **settings})


async def build(tmp_path, contents, mirrors=None):
    tree = write_tree(tmp_path / "tree", contents)
    async with offline_sources(tmp_path, mirrors) as sources:
        renderer = Renderer(sources)
        return await renderer.kustomize(await renderer.stage(tree, tree / "app"))


async def test_a_staged_kustomization_builds_as_the_original(tmp_path):
    contents = {
        "base/kustomization.yml": {"Resources": ["../shared.yaml"]},
        "shared.yaml": config_map("shared", a="on"),
        "part/Kustomization": {"kind": "Component", "patches": [{"path": "patch.yaml"}]},
        "part/patch.yaml": config_map("shared", b="2"),
        "app/more.yaml": config_map("shared", d="4"),
        "app/conf/app.ini": Path("../.env"),
        "app/.env": "A=1\n",
        "app/kustomization.yaml": {
            "namespace": "shop",
            "resources": ["../base"],
            "components": ["../part"],
            "patchesStrategicMerge": [yamlio.dump(config_map("shared", c="3"))],
            "configMapGenerator": [{"name": "made", "files": ["conf/app.ini", "key=.env"], "envs": [".env"]}],
            "transformers": [builtin("PatchTransformer", path="more.yaml")],
        },
    }
    objects = await build(tmp_path, contents)
    command = ["kubectl", "kustomize", "--load-restrictor=LoadRestrictionsNone", tmp_path / "tree/app"]
    assert objects == yamlio.load_all(subprocess.run(command, capture_output=True, check=True).stdout)
    assert objects[1]["data"] == {"a": "on", "b": "2", "c": "3", "d": "4"}


@pytest.mark.parametrize(
    ("kustomization", "reason"),
    [
        ({"resources": ["../../outside"]}, "leads outside"),
        ({"RESOURCES": ["link"]}, "leads outside"),
        ({"patches": [{"Path": "link"}]}, "leads outside"),
        ({"openapi": {"path": "link"}}, "leads outside"),
        ({"secretGenerator": [{"name": "x", "files": ["key=../.git/config"]}]}, "leads outside"),
        ({"generators": [builtin("ConfigMapGenerator", envs=["link"])]}, "leads outside"),
        ({"generators": [builtin("HelmChartInflationGenerator")]}, "plug-in"),
        ({"generators": ["{apiVersion: viaduct.ai/v1, kind: ksops, metadata: {name: x}}"]}, "plug-in ksops"),
        ({"resources": ["https://git.test/org/app//base"]}, "offline"),
        ({"transformers": [builtin("PatchTransformer", path="https://files.test/a")]}, "offline"),
    ],
)
async def test_a_kustomization_reaches_nothing_outside_its_commit(tmp_path, kustomization, reason):
    write_tree(tmp_path, {"outside": config_map("private")})
    with pytest.raises(UnavailableError, match=reason):
        await build(tmp_path, {"app/kustomization.yaml": kustomization, "app/link": tmp_path / "outside"})


@pytest.mark.parametrize(
    ("kustomization", "message"),
    [
        ({"resources": ["gone.yaml"]}, "app/gone.yaml: no such file"),
        ({"resources": ["."]}, "includes itself"),
        ({"resource": ["a.yaml"]}, "unknown field 'resource'"),
        ({"resources": "a.yaml"}, "resources must be a list"),
        ({"resources": ["a.yaml", "a.yaml"]}, "'a.yaml'.*already registered"),
        ({"resources": ["secret.yaml"]}, "secret.yaml"),
        ({"resources": ["nameless.yaml"]}, "missing metadata.name"),
        ({"secretGenerator": [{"name": "a", "literals": ["a=hunter2", "b"]}]}, "literal"),
        ({"resources": ["a.yaml"], "patches": [{"patch": "- op: add\n value: hunter2"}]}, "patch"),
    ],
)
async def test_a_broken_kustomization_is_the_commits_fault(tmp_path, kustomization, message):
    contents = {
        "app/a.yaml": config_map("a"),
        "app/secret.yaml": "stringData: {a: *hunter2}",
        "app/nameless.yaml": "{kind: Secret, stringData: {a: hunter2}}",
    }
    with pytest.raises(RenderError, match=message) as raised:
        await build(tmp_path, {**contents, "app/kustomization.yaml": kustomization})
    assert "hunter2" not in str(raised.value)
    assert str(tmp_path) not in str(raised.value)


def test_the_forms_of_a_remote_base():
    for url in ("github.com/o/r/a/b?ref=v1", "https://github.com/o/r//a/b?timeout=9&version=v1"):
        assert remote_base(url) == ("https://github.com/o/r", "a/b", "v1")
    assert remote_base("git@git.test:o/group/r.git/a") == ("https://git.test/o/group/r.git", "a", "")


async def test_remote_bases_and_files_come_from_mirrors(tmp_path):
    remote = {"base/kustomization.yaml": {"resources": ["../a.yaml"]}, "a.yaml": config_map("a")}
    mirror = write_tree(tmp_path / "mirror", {**remote, "b.yaml": config_map("b")})
    resources = ["https://git.test/org/app//base?ref=v1", "https://files.test/b.yaml"]
    mirrors = {"https://git.test/org/app": mirror, "https://files.test": mirror}
    objects = await build(tmp_path, {"app/kustomization.yaml": {"resources": resources}}, mirrors)
    assert [obj["metadata"]["name"] for obj in objects] == ["a", "b"]


async def test_only_its_inputs_name_a_staged_kustomization(tmp_path):
    contents = {"kustomization.yaml": {"resources": ["b"]}, "b/kustomization.yaml": {"resources": ["a"]}, "b/a": "1"}
    changes = [{}, {"b/README": "new"}, {"b/a": "2"}]
    trees = [write_tree(tmp_path / str(number), contents | change) for number, change in enumerate(changes)]
    async with offline_sources(tmp_path) as sources:
        first, unrelated, changed = [await Renderer(sources).stage(tree, tree) for tree in trees]
    assert first == unrelated != changed


async def test_a_chart_renders_with_its_locked_dependencies(tmp_path):
    packages = {f"db-{version}.tgz": archive(chart_files("db", version)) for version in ("1.1.0", "1.2.0")}
    database = {"name": "db", "version": "1.x", "repository": "https://charts.test"}
    library = {"name": "lib", "version": "*", "repository": "file://../lib"}
    contents = {
        **chart_files("web", folder="web/", dependencies=[database, library]),
        **chart_files("lib", folder="lib/"),
        "web/Chart.lock": {"dependencies": [{**database, "version": "1.1.0"}]},
        "web/crds/all.yaml": yamlio.dump_all([config_map("first"), config_map("second")]),
    }
    tree = write_tree(tmp_path / "tree", contents)
    async with offline_sources(tmp_path, {"https://charts.test": write_tree(tmp_path / "m", packages)}) as sources:
        chart = await sources.local_chart(tree, tree / "web")
        given = HelmInput(chart, "r", "shop", [{"a": 1, "b": 1}, {"b": "no"}], set_file=[("c", b"text")])
        rendered = await Renderer(sources).helm(given)
        with pytest.raises(RenderError, match="release name"):
            await Renderer(sources).helm(HelmInput(chart, "--help", "shop"))
        with pytest.raises(UnavailableError, match="not the name of one value"):
            await Renderer(sources).helm(HelmInput(chart, "r", "shop", set_file=[("a=other,b", b"")]))
    data = {obj["metadata"]["name"]: obj["data"] for obj in rendered.objects}
    assert {name: one["version"] for name, one in data.items()} == {"r-db": "1.1.0", "r-lib": "1.0.0", "r-web": "1.0.0"}
    assert json.loads(data["r-web"]["values"]).items() >= {"a": 1, "b": "no", "c": "text"}.items()
    assert rendered.crds == [config_map("first"), config_map("second")]

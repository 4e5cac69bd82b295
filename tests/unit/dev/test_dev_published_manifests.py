"""The choice between a project's Compose file and its manifests."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.steps import BuildError
from sextant._tools.cli.commands.dev import dev
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.contents import find_contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.errors import DevError
from tests.support.cli_runner import CliRunner

COMPOSE = "services: {api: {build: .}, db: {image: 'postgres:16'}}"


def project(folder, images):
    (folder / "k8s").mkdir()
    (folder / "Dockerfile").write_text("FROM python")
    (folder / "compose.yaml").write_text(COMPOSE)
    for name, image in images.items():
        spec = {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
        (folder / "k8s" / f"{name}.json").write_text(json.dumps(deployment))


@pytest.mark.parametrize("image", ["acme/backend:1.4", "backend@sha256:YOUR_DIGEST", "${IMAGE}"])
def test_manifests_of_a_published_version_yield_to_compose(tmp_path, monkeypatch, image):
    monkeypatch.chdir(tmp_path)
    project(tmp_path, {"backend": image, "postgres": "postgres:17"})
    contents = find_contents(tmp_path, "shop", ())
    assert (contents.compose_file, contents.manifest_places) == (tmp_path / "compose.yaml", [])
    assert contents.compose.warnings[0].text == (
        f"compose.yaml is deployed, as the manifests run {image!r} and nothing that the project builds: "
        "'-f k8s' uses them instead"
    )
    assert find_contents(tmp_path, "shop", [tmp_path / "k8s"]).compose_file is None


@pytest.mark.parametrize(
    "images",
    [{"backend": "acme/shop:1", "cache": "redis"}, {"api": "${IMAGE}"}, {"backend": "api"}, {"postgres": "postgres"}],
)
def test_manifests_that_run_the_code_or_only_its_database_are_deployed(tmp_path, images):
    project(tmp_path, images)
    contents = find_contents(tmp_path, "shop", ())
    assert (contents.compose_file, len(contents.manifest_places)) == (None, len(images))


def test_a_failure_can_say_where_the_manifests_are_from(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    project(tmp_path, {"backend": "acme/backend"})
    (tmp_path / "compose.yaml").unlink()
    assert find_contents(tmp_path, "shop", ()).alternative == "the manifests are from k8s"


CHART = {"Chart.yaml": "dependencies: [{name: postgresql}]"}
SECRETS = {"kustomization.yaml": "secretGenerator: [{name: a, envs: [secrets.env]}]"}


@pytest.mark.parametrize(
    ("files", "missing"),
    [
        (CHART, "the charts that 'helm dependency build' fetches"),
        (CHART | {"charts/db/Chart.yaml": "name: postgresql"}, ""),
        ({"Chart.yaml": "dependencies: [{"}, ""),
        (SECRETS, "the file secrets.env"),
        (SECRETS | {"secrets.env": ""}, ""),
        ({"kustomization.yaml": "resources: [a]", "a/Kustomization": "helmCharts: [{}]"}, "of its helmCharts"),
        ({"kustomization.yaml": "resources: [typo.yaml]"}, ""),
    ],
)
def test_manifests_that_a_checkout_cannot_render_yield_to_compose(tmp_path, files, missing):
    project(tmp_path, {})
    for name, text in files.items():
        (tmp_path / "k8s" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "k8s" / name).write_text(text)
    contents = find_contents(tmp_path, "shop", ())
    assert (bool(contents.compose_file), bool(contents.manifest_places)) == (bool(missing), not missing)
    assert missing in contents.compose.warnings[0].text
    (tmp_path / "compose.yaml").write_text("services: {db: {image: postgres}}")
    assert find_contents(tmp_path, "shop", ()).manifest_places


def started(folder, image):
    project(folder, {"backend": image})
    options = DevOptions(folder, "shop")
    return replace(options, choice=options.contents().choice), folder / "k8s/backend.json"


def test_a_typo_does_not_replace_the_compose_file(tmp_path):
    options, manifest = started(tmp_path, "acme/backend")
    manifest.write_text(manifest.read_text()[:-1])
    assert options.contents().compose_file
    (tmp_path / "compose.yaml").write_text("services: {api: {biuld: .}}")
    with pytest.raises(DevError, match="biuld"):
        options.contents()


def test_a_typo_does_not_replace_the_manifests(tmp_path):
    options, manifest = started(tmp_path, "shop")
    manifest.write_text(manifest.read_text().replace("shop", "shpo"))
    assert options.contents().manifest_places == [manifest]
    manifest.write_text(manifest.read_text().replace("apiVersion", "apiVersio"))
    with pytest.raises(DevError, match="no manifest is found any more"):
        options.contents()


def test_the_command_keeps_its_first_choice(tmp_path, monkeypatch):
    project(tmp_path, {"backend": "acme/backend"})
    monkeypatch.setattr("sextant._tools.cli.commands.dev._target", Mock())
    monkeypatch.setattr("sextant._tools.cli.commands.dev._run", run := AsyncMock())
    assert CliRunner().invoke(dev, [str(tmp_path)]).exit_code == 0
    assert run.call_args.args[0].choice.are_used is False


def test_a_failure_ends_with_the_command_that_runs_without_the_manifests(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    project(tmp_path, {})
    (tmp_path / "compose.yaml").unlink()
    (tmp_path / "k8s/a.yaml").write_text("apiVersion: v1\nkind: [")
    last = CliRunner().invoke(dev, ["--print", "--name", "shop"]).output.splitlines()[-1]
    assert last.startswith("the manifests are from k8s; to run the project without them: ")
    assert last.endswith(" dev --print --name shop --no-manifests")
    assert "kind: Deployment" in CliRunner().invoke(dev, last.partition(" dev ")[2].split()).output


@pytest.mark.parametrize("kind", [DevError, BuildError])
async def test_a_failed_build_or_rollout_names_the_manifests(tmp_path, kind):
    options, cache = started(tmp_path, "shop")[0], Mock(root=tmp_path)
    pipeline = Pipeline(options, Mock(namespace="default", layout=Layout(tmp_path)), Mock(), cache)
    pipeline._run = AsyncMock(side_effect=kind("failed"))
    with pytest.raises(DevError) as caught:
        await pipeline.run()
    first, last = str(caught.value).splitlines()
    assert first == "failed"
    assert last.endswith("k8s; to run the project without them: sextant dev --no-manifests")

"""Choosing a project's Compose files, and the builds that they supply to its manifests."""

from unittest.mock import Mock

import pytest

from sextant._tools.project.builds.contents import ManifestChoice, find_contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.compose_file.loading import load_model
from sextant._tools.project.manifests import workloads
from sextant._tools.project.sources.project import BuildKind
from tests.support.compose_projects import write_project


async def read(folder, files, *chosen):
    root = write_project(folder, files)
    return await read_project(DevOptions(root, "shop", [root / name for name in chosen]), "default")


def pod(name, image):
    spec = f"{{containers: [{{name: main, image: '{image}'}}]}}"
    return f"---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {spec}\n"


def images(project):
    return [container["image"] for obj in project.objects for container in workloads.containers_of(obj)]


@pytest.mark.parametrize(
    ("chosen", "image"),
    [((), "override"), (["compose.yaml"], "base"), (["compose.yaml", "dev.yml"], "dev"), (["dev.yml"], "dev")],
)
async def test_the_override_file_is_merged_unless_files_are_chosen(tmp_path, chosen, image):
    names = {"compose.yaml": "base", "compose.override.yaml": "override", "dev.yml": "dev"}
    files = {name: f"services: {{db: {{image: {tag}}}}}" for name, tag in names.items()}
    project = await read(tmp_path, files, *chosen)
    assert images(project) == [image]
    watched = {file.name for file in project.contents.compose.env_files}
    assert watched == {".env", *(chosen or ["compose.yaml", "compose.override.yaml"])}


@pytest.mark.parametrize("chosen", [(), ["deploy/pods.yaml"]])
async def test_manifests_run_the_builds_of_the_compose_file(tmp_path, chosen):
    compose = """
services:
  api: {image: acme/shop-api, build: {context: ., dockerfile: deploy/api.dockerfile, target: dev}}
  web: {build: {context: ., dockerfile: deploy/web.dockerfile}}
  unused: {build: {context: ., dockerfile: deploy/web.dockerfile}}
"""
    files = {"compose.yaml": compose, "deploy/api.dockerfile": "", "deploy/web.dockerfile": ""}
    files |= {"api/app.py": "", "api/requirements.txt": "", "worker/Dockerfile": ""}
    files["deploy/pods.yaml"] = pod("api", "shop-api:1") + pod("web", "acme/site") + pod("worker", "worker")
    project = await read(tmp_path, files, *chosen)
    assert {
        source.name: (source.dockerfile and source.dockerfile.name, source.target) for source in project.sources
    } == {
        "web": ("web.dockerfile", ""),
        "shop-api": ("api.dockerfile", "dev"),
        "worker": (None, ""),
    }
    assert project.sources[0].name == "web"
    assert len(project.objects) == 3
    assert ["supplies only builds" in warning for warning in project.warnings] == ([] if chosen else [True])


async def test_a_stage_that_relies_on_a_bind_mount_does_not_replace_the_folders_dockerfile(tmp_path):
    compose = "services: {vote: {build: {context: vote, target: dev}, volumes: ['./vote:/app']}}"
    project = await read(tmp_path, {"compose.yaml": compose, "vote/Dockerfile": "", "pod.yaml": pod("vote", "acme/a")})
    assert [(source.name, source.kind, source.target) for source in project.sources] == [
        ("vote", BuildKind.DOCKERFILE, "")
    ]


@pytest.mark.parametrize(
    ("service", "warning"),
    [
        ("{image: shop-api, build: absent}", "the image shop-api has no build in the Compose file: service api: "),
        ("{image: shop-api, build: ..}", "the image shop-api has no build in the Compose file: the build context "),
        ("{biuld: .}", "no build is taken from the Compose file: "),
    ],
)
async def test_a_faulty_compose_file_does_not_stop_the_manifests(tmp_path, service, warning):
    project = await read(tmp_path, {"compose.yaml": f"services: {{api: {service}}}", "pod.yaml": pod("a", "shop-api")})
    assert (project.sources, images(project)) == ([], ["shop-api"])
    assert project.warnings[-1].startswith(warning)


@pytest.mark.parametrize(
    ("readme", "is_used"),
    [
        ("docker compose -f prod.yml up\n`docker-compose --file=docker/compose.yml up -d`", True),
        ("docker compose -f docker/compose.yml down; docker compose -f gone.yml up", False),
    ],
)
def test_a_compose_file_elsewhere_is_used_if_the_readme_starts_it_and_else_named(tmp_path, readme, is_used):
    (tmp_path / "docker").mkdir()
    (tmp_path / "README.md").write_text(readme)
    for name in ("prod.yml", "docker/compose.yml"):
        (tmp_path / name).write_text("services: {db: {image: db}}")
    contents = find_contents(tmp_path, "shop", ())
    assert contents.compose_file == (tmp_path / "docker/compose.yml" if is_used else None)
    assert ("docker/compose.yml' deploys that" in contents.alternative) != is_used


@pytest.mark.parametrize(
    ("names", "is_used"),
    [
        (["docker-compose.live.yml"], False),
        (["docker-compose.eu.yml"], False),
        (["compose.devices.yml"], False),
        (["live/compose.yml"], False),
        (["docker/compose.yml", "compose.aws.yml"], False),
        (["compose.base.yml", "compose.dev.yml"], True),
        (["docker-compose-local.yml"], True),
    ],
)
def test_only_a_compose_file_that_is_named_for_development_is_guessed(tmp_path, names, is_used):
    (tmp_path / "README.md").write_text(f"docker compose -f {' -f '.join(names)} up -d")
    for name in names:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("services: {db: {image: db}}")
    contents = find_contents(tmp_path, "shop", ())
    assert (bool(contents.compose.objects), "not deployed: " in contents.alternative) == (is_used, not is_used)


def test_the_readmes_choice_is_told_and_can_be_overruled(tmp_path):
    files = {"README.md": "docker compose -f dev.yml up", "Dockerfile": "FROM base"}
    for name, text in (files | dict.fromkeys(("dev.yml", "other.yml"), "services: {db: {image: db}}")).items():
        (tmp_path / name).write_text(text)
    contents = find_contents(tmp_path, "shop", ())
    assert contents.compose.notes == [contents.alternative]
    assert all(word in contents.alternative for word in ("dev.yml is deployed", "'-f FILE'", "'--no-manifests'"))
    assert find_contents(tmp_path, "shop", [tmp_path / "other.yml"]).compose_file == tmp_path / "other.yml"
    plain = find_contents(tmp_path, "shop", (), choice=ManifestChoice(are_used=False))
    assert (plain.compose_file, [source.name for source in plain.candidates]) == (None, ["shop"])


@pytest.mark.parametrize("service", ["{build: ., command: $DEV_UNSET}", "{biuld: .}"])
async def test_a_compose_file_beside_manifests_is_loaded_once(tmp_path, monkeypatch, service):
    monkeypatch.setattr("sextant._tools.project.builds.contents.load_model", load := Mock(wraps=load_model))
    files = {"compose.yaml": f"services: {{api: {service}}}", "Dockerfile": "FROM base", "pod.yaml": pod("a", "api")}
    warnings = (await read(tmp_path, files)).warnings
    assert load.call_count == 1
    assert len(set(warnings)) == len(warnings) > 0


@pytest.mark.parametrize(
    ("service", "dockerfile", "is_built"),
    [
        ("image: maven, ports: ['80:8080'], volumes: ['.:/app']", "FROM java\nEXPOSE 8080", False),
        ("image: 'python:3', ports: ['8000:8000'], volumes: ['.:/app']", "FROM python:3-slim", False),
        ("image: node, ports: ['5173:5173'], volumes: ['.:/app']", "FROM node\nFROM python\nEXPOSE 8000", True),
        ("image: nginx, ports: ['80:80'], volumes: ['.:/www']", "FROM python", True),
        ("image: python, volumes: ['.:/app']", "FROM python", True),
        ("image: python, ports: ['8000:8000']", "FROM python\nEXPOSE 8000", True),
        ("image: shop, ports: ['8000:8000'], volumes: ['.:/app']", "FROM python\nEXPOSE 8000", True),
    ],
)
async def test_a_dockerfile_is_no_second_copy_of_a_mounted_application(tmp_path, service, dockerfile, is_built):
    files = {"compose.yaml": f"services: {{app: {{{service}}}}}", "Dockerfile": dockerfile, "requirements.txt": ""}
    assert bool((await read(tmp_path, files)).sources) == is_built


@pytest.mark.parametrize(
    ("service", "kinds"),
    [
        ("image: 'python:3', ports: ['8000:8000'], volumes: ['.:/app']", []),
        ("image: 'uv:python3.12-alpine', ports: ['8000:8000'], volumes: ['.:/app']", []),
        ("image: nginx, ports: ['80:80'], volumes: ['.:/www']", [BuildKind.PYTHON]),
        ("image: python, volumes: ['.:/app']", [BuildKind.PYTHON]),
        ("image: python, ports: ['8000:8000']", [BuildKind.PYTHON]),
    ],
)
async def test_a_python_project_is_no_second_copy_of_a_mounted_application(tmp_path, service, kinds):
    files = {
        "compose.yaml": f"services: {{app: {{{service}}}}}",
        "Procfile": "web: python a.py",
        "requirements.txt": "",
    }
    assert [source.kind for source in (await read(tmp_path, files)).sources] == kinds

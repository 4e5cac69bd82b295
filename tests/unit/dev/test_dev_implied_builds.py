"""A Compose service's image is built if the project shows how, and never on a guess."""

import random

import pytest

from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.manifests import workloads
from tests.support.compose_projects import write_project

COMPOSE = "services: {db: {image: postgres}, app: {image: my-app, ports: ['13000:5000']}}"
BUILD = "docker build -t my-app ."


async def read(folder, files, encode=str.encode):
    root = write_project(folder, {"compose.yaml": COMPOSE, "Dockerfile": "FROM node", **files}, encode)
    return await read_project(DevOptions(root, "shop"), "default")


@pytest.mark.parametrize(
    "files",
    [
        {"README.md": f"```\ngit clone URL\ncd shop\n$ {BUILD}\n```", "shop/Dockerfile": ""},
        {"readme.rst": f"Run `{BUILD}` first; it's quick."},
        {"README": "sudo docker buildx build . \\\r\n --no-cache --tag=docker.io/library/my-app:latest # once\r\n"},
        {"Makefile": "IMAGE ?= my-app\nimage:\n\tcd docs && make\n\t@docker build -t $(IMAGE) .", "docs/a": ""},
        {"package.json": f'{{"scripts": {{"up": "{BUILD} && docker compose up"}}}}'},
    ],
)
async def test_the_service_runs_the_only_copy(tmp_path, files):
    project = await read(tmp_path, files)
    assert [(source.name, source.directory.name) for source in project.sources] == [("app", "project")]
    assert [workloads.describe(obj) for obj, _ in workloads.users_of("app", project.objects)] == ["deployment/app"]
    assert project.contents.compose.pulled_images == ["postgres"]
    assert project.contents.compose.notes == [
        f"service app is built from Dockerfile, as {next(iter(files))} builds its image my-app from that"
    ]
    assert not project.warnings


async def test_the_commands_folder_and_options_count(tmp_path):
    command = "cd api\ndocker build -f dev.df --target dev --build-arg A=1 --build-arg B=$B --ssh default -t my-app ."
    compose = "services: {web: {build: .}, app: {image: my-app}, worker: {image: 'my-app:latest'}}"
    files = {"README.md": command, "api/dev.df": "FROM node AS dev", "compose.yaml": compose}
    project = await read(tmp_path, files, lambda text: text.encode("utf-16" if text is command else "utf-8"))
    _, app = project.sources
    assert (app.directory.name, app.dockerfile.name, app.target, app.build_args) == ("api", "dev.df", "dev", {"A": "1"})
    assert len(workloads.users_of("app", project.objects)) == 2
    assert project.contents.compose.notes[0].endswith("; ignoring --build-arg B, --ssh")


@pytest.mark.parametrize(
    "files",
    [
        {},
        {"README.md": "docker build -t my-app:2 .\ndocker build -t acme/my-app .\ndocker build -t $NAME ."},
        {"README.md": "docker build -t my-app ..\ndocker build -t my-app absent", "../Dockerfile": ""},
        {"README.md": f"{BUILD}\ndocker build -t my-app api", "api/Dockerfile": ""},
        {"README.md": BUILD, "compose.yaml": "services: {db: {image: postgres}}"},
        {"README.md": BUILD, "compose.yaml": "services: {app: {image: my-app, pull_policy: always}}"},
        {"README.md": "docker build -t postgres db", "db/Dockerfile": ""},
        {"Makefile": f"# {BUILD}", "package.json": '{"scripts": ['},
    ],
)
async def test_otherwise_images_are_pulled_and_the_dockerfile_runs_beside_them(tmp_path, files):
    project = await read(tmp_path, files)
    assert [source.name for source in project.sources] == ["shop"]
    assert not project.contents.compose.sources


async def test_no_text_of_a_readme_is_an_error(tmp_path):
    words = ["\ndocker build", "\ncd", "-t my-app", "-f", "--target", ".", "..", "'", "\\", "\0", "x" * 300, "~", "="]
    text = " ".join(random.Random(1).choices(words, k=3000))
    assert len((await read(tmp_path, {"README.md": text})).sources) == 1

"""``sextant pipeline init``: what it makes of a project, and that the cluster accepts it."""

import pytest

from sextant.addons.imagepolicy.definition import POLICIES
from sextant.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES, TASKS
from sextant.addons.pipelines.model.params import values_of
from sextant.addons.pipelines.triggers.kinds import EVENTLISTENERS, TEMPLATES
from sextant.addons.pipelines.triggers.templates import render
from sextant.client.resources import SECRETS
from sextant.dev.delivery.dependencies import install_dependencies, requirements_for_tests
from sextant.dev.delivery.initialization import Options, initialize
from sextant.dev.delivery.repository import fetch_url
from sextant.dev.errors import DevError
from sextant.dev.python_project import PythonProject
from sextant.foundation import yamlio
from sextant.testing.cluster import Cluster, ClusterOptions
from tests.support.git_servers import git
from tests.support.package_indexes import PackageIndex
from tests.support.pipelines import TASK, controller, create, reaches
from tests.support.registries import serving

GO = {"go.mod": "module m\n", "cmd/a/main.go": "package main\n", "examples/b/main.go": "package main\n"}
PYTHON = {"requirements.txt": "", "app.py": "print()\n"}


def project(root, files):
    git(root, "init", "--initial-branch=trunk")
    git(root, "config", "remote.origin.url", "git@git.example:team/My_App.git")
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


async def tasks_of(directory, **options):
    await initialize(Options(directory=directory, force=True, **options), "default", None, [].append)
    tasks = yamlio.load((directory / ".tekton/pipeline.yaml").read_text())["spec"]["tasks"]
    return {task["name"]: task | values_of(task.get("params")) for task in tasks}


async def test_a_go_project_in_a_directory_of_its_repository(tmp_path):
    project(tmp_path, {f"server/{name}": text for name, text in GO.items()})
    with pytest.raises(DevError, match=r"name the project's directory, such as .*server"):
        await tasks_of(tmp_path)
    tasks = await tasks_of(server := tmp_path / "server")
    assert " ".join(tasks) == "fetch dependencies format vet test build image sbom sign verify deploy"
    assert (tasks["fetch"]["url"], tasks["build"]["package"]) == ("https://git.example/team/My_App.git", "./cmd/a")
    assert tasks["image"]["image"] == "localhost:5000/default/my-app"
    assert tasks["deploy"]["manifest"] == "server/.tekton/app/staging.yaml"
    project(tmp_path, {"server/cmd/b/main.go": "package main\n"})
    with pytest.raises(DevError, match="name the program with --package"):
        await tasks_of(server)
    (server / "Dockerfile").write_text("FROM scratch\nEXPOSE 81\n")
    assert (await tasks_of(server))["image"]["taskRef"] == {"name": "build-dockerfile"}
    assert "containerPort: 81" in (server / ".tekton/app/staging.yaml").read_text()


async def test_a_python_check_that_fails_today_only_reports(tmp_path):
    tasks = await tasks_of(project(tmp_path, PYTHON))
    assert ([name for name, task in tasks.items() if "onError" in task], tasks["test"]["exitCodes"]) == ([], "0 5")
    tasks = await tasks_of(project(tmp_path, {"tests.py": "x=1\n"}))
    assert ([name for name, task in tasks.items() if "onError" in task], tasks["test"]["command"][-1]) == (
        ["format"],
        "tests.py",
    )
    (tmp_path / "app.py").unlink()
    with pytest.raises(DevError, match="or give --command"):
        await tasks_of(tmp_path)


async def test_files_that_git_would_ignore_reach_the_commit(tmp_path):
    await tasks_of(project(tmp_path, GO | {".gitignore": ".*\napp"}))
    assert "?? .tekton/app/image.yaml" in git(tmp_path, "status", "--porcelain", "--untracked-files=all")


def test_an_application_from_an_imported_flask_factory_is_served(tmp_path):
    project(tmp_path, {"requirements.txt": "Flask==3", "app.py": "from api import create_app\n\napp = create_app()\n"})
    assert PythonProject(tmp_path).command()[2:6] == ["flask", "--app", "app:app", "run"]


@pytest.mark.parametrize("remote", ["git@h:a/b.git", "ssh://git@h:22/a/b.git", "https://user:token@h/a/b.git"])
def test_a_remote_is_fetched_over_https_without_its_login(remote):
    assert fetch_url(remote) == "https://h/a/b.git"


async def test_the_cluster_accepts_all_that_is_written_and_keeps_keys_and_edits(tmp_path):
    async def install(name, files):
        (tmp_path / name).mkdir(exist_ok=True)
        places = {"registry": "localhost:1", "dependency_proxy": "http://localhost:1", "tools_image": "localhost:1/t"}
        options = Options(directory=project(tmp_path / name, files), name=name, trigger="gitlab", **places)
        await initialize(options, "default", client, said.append)
        return (await client.get(SECRETS, "release-key", "default"))["data"]

    async with Cluster(ClusterOptions((), scheduler=False)) as cluster, controller(cluster, webhook_port=0):
        client, said = cluster.client(), []
        await create(cluster, TASKS, "go-vet", spec=TASK)
        with pytest.raises(DevError, match="has another Task named go-vet"):
            await install("a", GO)
        await client.delete(TASKS, "go-vet", "default")
        edited = (tmp_path / "a/.tekton/pipeline.yaml").read_text().replace("default: trunk", "default: edited")
        assert await install("a", {".tekton/pipeline.yaml": edited}) == await install("b", PYTHON)
        assert (await client.get(PIPELINES, "a", "default"))["spec"]["params"][0]["default"] == "edited"
        assert (len((await client.list(POLICIES))["items"]), "/default/b;" in " ".join(said)) == (6, True)
        (trigger,) = (await client.get(EVENTLISTENERS, "a", "default"))["spec"]["triggers"]
        assert [one["ref"]["name"] for one in trigger["interceptors"]] == ["gitlab", "cel", "git-head"]
        for name in "ab":
            (run,) = render((await client.get(TEMPLATES, name, "default"))["spec"], {"commit": "1"})
            await reaches(
                cluster,
                PIPELINERUNS,
                (await client.create(PIPELINERUNS, run, "default"))["metadata"]["name"],
                "Running",
            )


def test_requirements_for_tests(tmp_path):
    extras = 'project = {name = "m", optional-dependencies = {dev = ["M[a,dev]", "b"], a = ["c>1"]}}\n'
    (tmp_path / "pyproject.toml").write_text(extras)
    assert requirements_for_tests(tmp_path)[0] == ["c>1", "b"]
    (tmp_path / "pyproject.toml").write_text(extras + 'dependency-groups = {test = [{include-group = "a"}], a = ["d"]}')
    assert requirements_for_tests(tmp_path)[0] == ["d"]


async def test_dependencies_are_installed_and_a_denied_one_names_its_rule(tmp_path, monkeypatch):
    index = PackageIndex(tmp_path / "upstream")
    for name, version in (("greet", "1"), ("tool", "1"), ("tool", "2")):
        index.add_wheel(name, version)
    (tmp_path / "requirements.txt").write_text("greet")
    (tmp_path / "requirements-dev.txt").write_text("tool==1")
    with index.serving() as settings:
        async with serving(tmp_path, **settings, deny_dependency=("pypi:evil",)) as served:
            monkeypatch.setenv("PIP_INDEX_URL", f"http://{served.address}/pypi/simple")
            await install_dependencies(tmp_path, tmp_path / "site", ["tool==2"], [].append)
            with pytest.raises(DevError, match="evil is denied by the registry's rule 'pypi:evil'"):
                await install_dependencies(tmp_path, tmp_path / "site", ["evil"], [].append)
    assert sorted(path.stem for path in tmp_path.glob("site/*.dist-info")) == ["greet-1", "tool-1"]

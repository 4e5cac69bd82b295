"""``sextant pipeline init``: what it makes of a project, and that the cluster accepts it."""

import asyncio
import hashlib
import socket

import pytest

from sextant._cluster.addons.imagepolicy.definition import POLICIES
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES, TASKS
from sextant._cluster.addons.pipelines.model.params import values_of
from sextant._cluster.addons.pipelines.triggers.kinds import EVENTLISTENERS, TEMPLATES
from sextant._cluster.addons.pipelines.triggers.templates import render
from sextant._shared.foundation.formats import yamlio
from sextant._shared.images.registry.dependencies.rules import PYPI
from sextant._shared.kube.client.resources import SECRETS
from sextant._tools.dev.delivery.dependencies import install_dependencies, requirements_for_tests
from sextant._tools.dev.delivery.initialization import Options, _proxy_of, initialize
from sextant._tools.dev.delivery.planning import project_directory
from sextant._tools.dev.delivery.repository import fetch_url
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.python_project import PythonProject
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.certificates import Authority
from tests.support.git_servers import git
from tests.support.package_indexes import PackageIndex
from tests.support.peers import peer
from tests.support.pipelines import TASK, controller, create, reaches
from tests.support.registries import serving

pytestmark = pytest.mark.slow

GO = {"go.mod": "module m\n", "cmd/a/main.go": "package main\n", "examples/b/main.go": "package main\n"}
EXPOSED = {"Dockerfile": "FROM scratch\nEXPOSE 81\n"}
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
    assert project_directory(tmp_path) == tmp_path / "server"
    tasks = await tasks_of(server := tmp_path / "server")
    assert " ".join(tasks) == "fetch dependencies format vet test build image sbom sign verify deploy"
    assert (tasks["fetch"]["url"], tasks["build"]["package"]) == ("https://git.example/team/My_App.git", "./cmd/a")
    assert tasks["image"]["image"] == "localhost:5000/default/my-app"
    assert tasks["deploy"]["manifest"] == "server/.tekton/app/staging.yaml"
    project(tmp_path, {"server/cmd/b/main.go": "package main\n", "worker/go.mod": ""})
    with pytest.raises(DevError, match=r"several projects: name one of .*server, .*worker"):
        await tasks_of(tmp_path)
    with pytest.raises(DevError, match="name the program with --package"):
        await tasks_of(server)
    (server / "Dockerfile").write_text("FROM scratch\nEXPOSE 81\n")
    assert (await tasks_of(server))["image"]["taskRef"] == {"name": "build-dockerfile"}
    assert "containerPort: 81" in (server / ".tekton/app/staging.yaml").read_text()


@pytest.mark.parametrize("files", [{"Dockerfile": "FROM scratch\nEXPOSE 81\n"}, {"image.yaml": "ports: [81]"}])
async def test_a_port_in_the_given_command_comes_before_the_images(tmp_path, files):
    project(tmp_path, GO | files)
    for command, given, port in (
        ("a --port 90", None, 90),
        ("a --db-port=5 --bind=:90", None, 90),
        ("a -b 0.0.0.0:90", None, 90),
        ("a --metrics-port 90 --statsd-host localhost:8125", None, 81),
        ("a --port 90", 7, 7),
    ):
        await tasks_of(tmp_path, command=command, port=given)
        assert staging(tmp_path) == (port, 1)


async def test_a_python_check_that_fails_today_only_reports(tmp_path):
    tasks = await tasks_of(project(tmp_path, PYTHON))
    assert ([name for name, task in tasks.items() if "onError" in task], tasks["test"]["exitCodes"]) == ([], "0 5")
    tasks = await tasks_of(project(tmp_path, {"tests.py": "def test(): x=1\n"}))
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


def staging(directory):
    deployment = next(iter(yamlio.load_all((directory / ".tekton/app/staging.yaml").read_text())))["spec"]
    ports = deployment["template"]["spec"]["containers"][0].get("ports", [{}])
    return ports[0].get("containerPort"), deployment.get("replicas", 1)


@pytest.mark.parametrize(
    ("files", "port", "replicas"),
    [
        ({"cmd/a/main.go": 'package main\r\nfunc main() { http.ListenAndServe(":3000", nil) }\r\n'}, 3000, 1),
        ({"cmd/a/main.go": 'package main\nvar _ = flag.String("port", env("P", "80"), "")\nvar _ = http.Serve'}, 80, 1),
        ({"cmd/a/main.go": 'package main\nvar _ = r.Run(os.Getenv("PORT"), ":1234")'}, 8080, 1),
        ({"cmd/a/main.go": 'package main\nvar _ = r.Run("localhost:8080")'}, None, 1),
        ({"db.go": 'package m\nvar addr, port = "localhost:7000", ":5432"\nvar _ = http.Serve'}, 8080, 1),
        ({}, None, 0),
        ({"Dockerfile": "FROM scratch\nCOPY missing /\nEXPOSE 84\n"}, 84, 1),
        ({"Dockerfile": "FROM scratch AS a\nEXPOSE 1\nFROM scratch\nENV P=82\nEXPOSE 53/udp $P/tcp 9\n"}, 82, 1),
        ({"Dockerfile": 'FROM scratch\nCMD ["a", "--port", "83"]\n'}, 83, 1),
        ({"image.yaml": "ports: [53/udp, 5000]"}, 5000, 1),
        ({"image.yaml": "command: [a, --port, '85']"}, 85, 1),
        ({"image.yaml": "unknown: 1"}, 8080, 1),
        ({"app.py": 'HTTPServer(("", 9000), Handler).serve_forever()'}, 9000, 1),
        ({"Procfile": "web: gunicorn a:b", "app.py": "app.run(port=5000)"}, 8000, 1),
        ({"Procfile": "web: gunicorn a:b", "gunicorn.conf.py": 'bind = "0.0.0.0:3100"'}, 3100, 1),
    ],
)
async def test_the_port_is_the_one_that_the_program_listens_on(tmp_path, files, port, replicas):
    await tasks_of(project(tmp_path, (PYTHON if any(name.endswith(".py") for name in files) else GO) | files))
    assert staging(tmp_path) == (port, replicas)
    await tasks_of(tmp_path, port=7)
    assert staging(tmp_path) == (7, 1)


@pytest.mark.parametrize(
    ("files", "command", "port"),
    [
        (PYTHON | {"Dockerfile": 'FROM scratch\nCMD ["a", "--port", "83"]\n'}, "uvicorn a:b --port 9000", 9000),
        (GO | {"image.yaml": "command: [a, --port, '85']"}, "a --port 9000", 9000),
        (PYTHON, "uvicorn a:b --host 127.0.0.1 --port 8000", None),
        (PYTHON, "uvicorn a:b --host=localhost --port $PORT", None),
        (PYTHON, "uvicorn a:b --db-host localhost --port 8000", 8000),
        (PYTHON | {"app.py": "app.run(port=81, host='127.0.0.1')"}, "python app.py", None),
        (PYTHON | {"app.py": "run(app, host='127.0.0.1')"}, "uvicorn app:app --host 0.0.0.0", 8000),
        (PYTHON | {"Dockerfile": 'FROM scratch\nEXPOSE 81\nCMD ["a", "--host", "127.0.0.1"]\n'}, "", None),
        (GO | {"image.yaml": "{ports: [81], command: [a, --listen, 'localhost:81']}"}, "", None),
        (GO, "/app --port 9000", 9000),
        (PYTHON | {"Dockerfile": "FROM scratch\nEXPOSE 81\nCMD nginx && gunicorn -b 127.0.0.1:8000 a:b\n"}, "", 81),
        (PYTHON | {"Dockerfile": "FROM scratch\nEXPOSE 81\nCMD debugpy --listen localhost:5678 app.py\n"}, "", 81),
        (PYTHON | EXPOSED | {"app.py": "app.run(port=81, host='127.0.0.1')"}, "python -u /srv/app.py", None),
        (PYTHON | EXPOSED | {"app.py": "HTTPServer(('localhost', 81), Handler)"}, "python3 -m app", None),
        (PYTHON | EXPOSED | {"app.py": "app.run(port=81, host='127.0.0.1')"}, "gunicorn app:app", 81),
        (GO | EXPOSED | {"main.go": 'package main\n\nvar _ = http.ListenAndServe("localhost:81", nil)\n'}, "", None),
        (GO | EXPOSED | {"main.go": 'package main\n\nvar _ = http.ListenAndServe("localhost:82", nil)\n'}, "", 81),
        (PYTHON, "gunicorn -b 127.0.0.1:8000 a:b", None),
        (PYTHON, "gunicorn -b 0.0.0.0:18000 a:b", 18000),
        (PYTHON, "gunicorn -b 127.0.0.1:9000 -b 0.0.0.0:8000 a:b", 8000),
    ],
)
async def test_a_given_command_tells_the_port(tmp_path, files, command, port):
    await tasks_of(project(tmp_path, files), command=command)
    assert staging(tmp_path) == (port, 1)


async def test_a_go_server_is_chosen_and_gets_the_files_that_it_names(tmp_path):
    main = 'package main\n\nvar _ = []string{"templates/*", "./static", ".env", "tls", "cmd"}\n'
    data = dict.fromkeys(("templates/a.html", "static/a.css", ".env", "tls/a.key", "README.md"), "")
    tasks = await tasks_of(project(tmp_path, GO | data | {"cmd/server/main.go": main}))
    files = yamlio.load((tmp_path / ".tekton/app/image.yaml").read_text())["files"]
    assert [file["to"] for file in files[2:]] == ["/srv/static", "/srv/templates"]
    assert (tasks["build"]["package"], "onError" in tasks["format"]) == ("./cmd/server", False)
    peer("gofmt")
    assert "onError" in (await tasks_of(project(tmp_path, {"examples/b/main.go": "package  main\n"})))["format"]


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        (GO | {"db.go": 'package m\nimport _ "github.com/mattn/go-sqlite3"\n'}, "db.go needs cgo"),
        (PYTHON | {"pyproject.toml": "project.requires-python = '>=4'"}, "requires Python >=4"),
        ({"setup.py": "setup(name='a', install_requires=read())", "app.py": ""}, "dynamic dependencies"),
    ],
)
async def test_what_the_steps_cannot_run_needs_a_dockerfile(tmp_path, files, reason):
    with pytest.raises(DevError, match=f"{reason}.*add a Dockerfile"):
        await tasks_of(project(tmp_path, files))
    tasks = await tasks_of(project(tmp_path, {"Dockerfile": "FROM base\nCOPY . /\n"}))
    assert ("test" in tasks, tasks["image"]["taskRef"]["name"]) == (False, "build-dockerfile")
    assert "pipelineTaskName: test" not in (tmp_path / ".tekton/triggers.yaml").read_text()
    project(tmp_path, {"a_test.go": "package m\n", "test_a.py": "def test(): pass\n"})
    await initialize(Options(directory=tmp_path), "default", None, [].append)  # a pipeline that exists is kept
    with pytest.raises(DevError, match=f"cannot run the project's tests.*{reason}.*--allow-untested"):
        await tasks_of(tmp_path)
    said = []
    await initialize(Options(directory=tmp_path, force=True, require_tests=False), "default", None, said.append)
    assert "deploys untested commits" in str(said)


async def test_a_dockerfile_that_copies_what_is_not_in_git_is_passed_over(tmp_path):
    dockerfile = "FROM scratch\nARG TARGETOS\nCOPY go.* cmd /\nCOPY dist/$TARGETOS /\n"
    project(tmp_path, GO | {"Dockerfile": dockerfile, "dist/linux": "", ".gitignore": "dist"})
    assert (await tasks_of(tmp_path))["image"]["taskRef"]["name"] == "build-image"
    with pytest.raises(DevError, match="copies dist/linux, which is not in Git"):
        await tasks_of(tmp_path, uses_dockerfile=True)


async def test_a_given_command_replaces_a_procfile_that_needs_a_shell(tmp_path):
    with pytest.raises(DevError, match=r"needs a shell.*--command"):
        await tasks_of(project(tmp_path, PYTHON | {"Procfile": "web: a x; b"}))
    assert (await tasks_of(tmp_path, command="python app.py"))["image"]["command"] == "python app.py"


async def test_django_in_a_folder_and_undeclared_test_tools(tmp_path):
    tasks = await tasks_of(project(tmp_path, {"requirements.txt": "", "site/manage.py": "import django\n"}))
    assert (tasks["test"]["workingDir"], tasks["test"]["command"]) == ("site", ["python", "manage.py", "test"])
    tasks = await tasks_of(project(tmp_path, {"pytest.ini": "addopts = --cov\nDJANGO_SETTINGS_MODULE = s\n"}))
    assert tasks["dependencies"]["tools"][1:] == ["pytest", "pytest-cov", "pytest-django"]


async def test_the_runs_of_a_concurrency_group_take_turns_in_the_order_of_their_creation():
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster, controller(cluster):
        spec = {"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": TASK}]}}
        for name, group in (("c", "one"), ("b", "one"), ("a", "one"), ("other", "two")):
            metadata = {"name": name, "annotations": {"sextant.dev/concurrency-group": group}}
            await create(cluster, PIPELINERUNS, name, metadata=metadata, spec=spec)
        await reaches(cluster, PIPELINERUNS, "other", "Running")
        for first, second in ("cb", "ba"):
            await reaches(cluster, PIPELINERUNS, first, "Running")
            waiting = await reaches(cluster, PIPELINERUNS, second, f"Queued: waiting for {first}")
            assert "startTime" not in waiting["status"]
            await cluster.client().patch(PIPELINERUNS, first, {"spec": {"status": "Cancelled"}}, "default")
        await reaches(cluster, PIPELINERUNS, "a", "Running")


async def test_a_released_run_waits_for_the_later_one_that_has_started_meanwhile():
    async with Cluster(ClusterOptions((), scheduler=False)) as cluster, controller(cluster):
        client, spec = cluster.client(), {"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": TASK}]}}
        for name, reason in (("a", "Running"), ("b", "Queued"), ("c", "Queued")):
            metadata = {"name": name, "annotations": {"sextant.dev/concurrency-group": "one"}}
            await create(cluster, PIPELINERUNS, name, metadata=metadata, spec=spec)
            await reaches(cluster, PIPELINERUNS, name, reason)
        await client.patch(PIPELINERUNS, "b", {"spec": {"status": "PipelineRunPending"}}, "default")
        await reaches(cluster, PIPELINERUNS, "b", "PipelineRunPending")
        await client.patch(PIPELINERUNS, "a", {"spec": {"status": "Cancelled"}}, "default")
        await reaches(cluster, PIPELINERUNS, "c", "Running")
        await client.patch(PIPELINERUNS, "b", {"spec": {"status": None}}, "default")
        await asyncio.wait_for(reaches(cluster, PIPELINERUNS, "b", "Queued: waiting for c"), 20)
        await client.patch(PIPELINERUNS, "c", {"spec": {"status": "Cancelled"}}, "default")
        await reaches(cluster, PIPELINERUNS, "b", "Running")


@pytest.mark.parametrize("remote", ["git@h:a/b.git", "ssh://git@h:22/a/b.git", "https://user:token@h/a/b.git"])
def test_a_remote_is_fetched_over_https_without_its_login(remote):
    assert fetch_url(remote) == "https://h/a/b.git"


async def test_the_cluster_accepts_all_that_is_written_and_keeps_keys_and_edits(tmp_path):
    async def install(name, files):
        (tmp_path / name).mkdir(exist_ok=True)
        places = {"registry": "localhost:1", "dependency_proxy": "http://localhost:1", "tools_image": "localhost:1/t"}
        places["commit_status"] = "gitlab"
        options = Options(directory=project(tmp_path / name, files), name=name, trigger="gitlab", **places)
        if name == "b":  # with its files written, the dependencies are not tried
            await initialize(options, "default", None, said.append)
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
        report, _ = (await client.get(PIPELINES, "b", "default"))["spec"]["finally"]
        assert values_of(report["params"]).items() >= {"state": "$(tasks.status)", "secret": "b-status"}.items()
        assert await client.get(TASKS, report["taskRef"]["name"], "default")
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
    for text in (
        "poetry.group.test.dependencies.e = '*'",
        "poetry.dev-dependencies.e = '*'",
        "uv.dev-dependencies = ['e']",
    ):
        (tmp_path / "pyproject.toml").write_text(f"tool.{text}")
        assert requirements_for_tests(tmp_path)[0] == ["e"]


@pytest.mark.ci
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
            digest = hashlib.sha256((index.root / "files/greet-1-py3-none-any.whl").read_bytes()).hexdigest()
            (tmp_path / "requirements.txt").write_text(f"greet==1 --hash=sha256:{digest}")
            await install_dependencies(tmp_path, tmp_path / "hashed", [], None)
    for site in ("site", "hashed"):
        assert sorted(path.stem for path in tmp_path.glob(f"{site}/*.dist-info")) == ["greet-1", "tool-1"]


async def test_a_registry_with_tls_is_no_dependency_proxy_and_an_absent_one_is_an_error(tmp_path):
    Authority(tmp_path)
    pair = {"tls_certificate": str(tmp_path / "server.pem"), "tls_key": str(tmp_path / "server.key")}
    async with serving(tmp_path, **pair) as served:
        assert await _proxy_of(served.address, PYPI) == ""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(DevError, match="does not answer"):
            await _proxy_of(f"127.0.0.1:{closed.getsockname()[1]}", PYPI)


async def test_a_recipe_is_built_with_the_index_of_the_dependencies(tmp_path):
    tasks = await tasks_of(project(tmp_path, PYTHON | {"image.yaml": "project: ."}))
    assert tasks["image"]["index"] == tasks["dependencies"]["index"]


@pytest.mark.parametrize(
    ("files", "reason"),
    [({}, "there is no Dockerfile"), ({"image.yaml": "{}", "Dockerfile": "FROM scratch"}, "a recipe comes first")],
)
async def test_insisting_on_a_dockerfile_that_is_not_built_is_noted(tmp_path, files, reason):
    options, said = Options(directory=project(tmp_path, GO | files), uses_dockerfile=True), []
    await initialize(options, "default", None, said.append)
    assert f"--dockerfile is ignored, as {reason}" in "\n".join(said)


@pytest.mark.parametrize(("namespace", "warnings"), [("staging", 1), ("default", 0)])
async def test_runs_in_the_staging_namespace_are_warned_of(tmp_path, namespace, warnings):
    said = []
    await initialize(Options(directory=project(tmp_path, GO)), namespace, None, said.append)
    assert sum(line.startswith("warning:") and "signing key" in line for line in said) == warnings


async def test_a_go_image_gets_certificates_and_no_credentials(tmp_path):
    key, certificate = "-----BEGIN PRIVATE KEY-----\n", "-----BEGIN CERTIFICATE-----\n"
    main = 'package main\n\nvar _ = []string{"credentials.json", "certs/key.pem", "ca.pem", "roots"}\n'
    data = {"credentials.json": "{}", "certs/key.pem": key, "certs/password": "a", "cmd/a/main.go": main}
    await tasks_of(project(tmp_path, GO | data | dict.fromkeys(("ca.pem", "certs/ca.pem", "roots/a.pem"), certificate)))
    files = yamlio.load((tmp_path / ".tekton/app/image.yaml").read_text())["files"]
    assert [file["to"] for file in files[2:]] == ["/srv/ca.pem", "/srv/certs/ca.pem", "/srv/roots"]

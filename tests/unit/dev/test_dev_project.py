"""What ``sextant dev`` finds in a folder: sources, commands, requirements, manifests and edits."""

import asyncio
import subprocess
import sys
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._tools.cli.main import cli
from sextant._tools.dev.scaffold.files import create_project
from sextant._tools.project.builds.building import _host_python
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.rendering import find_manifests
from sextant._tools.project.sources.project import resource_name
from sextant._tools.project.sources.python_project import PythonProject, poetry_specifier
from sextant._tools.project.sources.watching import changed_files, take_snapshot
from tests.support.certificates import Authority
from tests.support.cli_runner import CliRunner

POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {containers: [{name: c, image: 'ghcr.io/x/worker:1'}]}"
PYPI = 'source = {registry = "https://pypi.org/simple"}'


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def sources(root):
    project = asyncio.run(read_project(DevOptions(root, "root"), "default"))
    return [(source.name, source.kind.name) for source in project.sources]


@pytest.mark.parametrize(
    ("folder", "name"), [("My_App v2", "my-app-v2"), ("Bücher", "bucher"), ("2048", "app-2048"), ("商店", "app")]
)
def test_any_folder_gives_a_valid_name(folder, name):
    assert resource_name(folder) == name


def test_init_writes_a_project_that_dev_reads_and_overwrites_nothing(tmp_path):
    create_project(tmp_path / "no")  # YAML would take this name for a boolean
    project = asyncio.run(read_project(DevOptions(tmp_path / "no", "no"), "default"))
    assert [(obj["kind"], obj["metadata"]["name"]) for obj in project.objects] == [
        ("Deployment", "no"),
        ("Service", "no"),
    ]
    fill(tmp_path, {"mine/app.py": "mine"})
    with pytest.raises(DevError, match=r"has app\.py already"):
        create_project(tmp_path / "mine")
    assert [path.name for path in (tmp_path / "mine").iterdir()] == ["app.py"]


def test_services_of_one_repository(tmp_path):
    files = {
        "services/api/requirements.txt": "",
        "services/api/main.py": "",
        "web/Dockerfile": "",
        "worker/image.yaml": "",
    }
    fill(tmp_path, files | {"docs/Dockerfile": "", ".devcontainer/Dockerfile": "", "library/pyproject.toml": ""})
    assert sources(tmp_path) == [("web", "DOCKERFILE"), ("api", "PYTHON"), ("worker", "RECIPE")]
    fill(tmp_path, {"Dockerfile": "", "k8s/pod.yaml": POD})
    assert sources(tmp_path) == [("root", "DOCKERFILE"), ("worker", "RECIPE")]


def test_a_folder_with_nothing_to_run_says_what_is_missing(tmp_path):
    with pytest.raises(DevError, match="has no Dockerfile"):
        sources(tmp_path)
    with pytest.raises(DevError, match="cannot tell how to start"):
        sources(fill(tmp_path, {"requirements.txt": ""}))


@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"app.py": "print()"}, "python3 app.py"),
        ({"app.py": "web = flask.Flask(__name__)"}, "python3 -m flask --app app:web run --host 0.0.0.0 --port 8000"),
        ({"app/main.py": "api: FastAPI = FastAPI()"}, "python3 -m uvicorn app.main:api --host 0.0.0.0 --port 8000"),
        ({"src/html.py": "a = FastAPI()"}, "python3 -m uvicorn src.html:a --host 0.0.0.0 --port 8000"),
        (
            {"src/main.py": "from .db import b\na = FastAPI()"},
            "python3 -m uvicorn src.main:a --host 0.0.0.0 --port 8000",
        ),
        (
            {"app/main.py": "import db\na = FastAPI()", "app/db.py": ""},
            "python3 -m uvicorn main:a --app-dir app --host 0.0.0.0 --port 8000",
        ),
        ({"app.py": "import streamlit"}, "python3 -m streamlit run app.py --server.headless=true --server.port=8000"),
        (
            {"requirements.txt": "flask", "wsgi.py": "from shop import db, app"},
            "python3 -m flask --app wsgi:app run --host 0.0.0.0 --port 8000",
        ),
        (
            {"requirements.txt": "flask", "main.py": "app = create_app()\nif __name__ == '__main__':\n  app.run()"},
            "python3 -m flask --app main:app run --host 0.0.0.0 --port 8000",
        ),
        ({"requirements.txt": "flask", "main.py": "app = create_app()\n__main__: serve(app)"}, "python3 main.py"),
        ({"manage.py": "", "app.py": ""}, "python3 manage.py runserver --noreload 0.0.0.0:8000"),
        ({"shop/manage.py": "import django"}, "python3 shop/manage.py runserver --noreload 0.0.0.0:8000"),
        ({"src/api/web.py": "a = FastAPI()"}, "python3 -m uvicorn api.web:a --host 0.0.0.0 --port 8000"),
        ({"tests/web.py": "a = FastAPI()", "b/web.py": "a = FastAPI()", "b/Dockerfile": ""}, ""),
        ({".flaskenv": "FLASK_APP=blog.py\r\n"}, "python3 -m flask --app blog.py run --host 0.0.0.0 --port 8000"),
        (
            {"blog/__init__.py": "def create_app():\n    return Flask(__name__)"},
            "python3 -m flask --app blog:create_app run --host 0.0.0.0 --port 8000",
        ),
        ({"Procfile": "\ufeffweb: gunicorn -b :$PORT a:b\r\n", "app.py": ""}, "gunicorn -b :8000 a:b"),
        ({"pyproject.toml": "project.name = 'My-Pkg'", "src/my_pkg/__main__.py": ""}, "python3 -m my_pkg.__main__"),
        (
            {"pyproject.toml": "project.scripts.x = 'a.b:c'"},
            "python3 -c import sys, a.b; sys.exit(sys.modules['a.b'].c())",
        ),
    ],
)
def test_the_command_of_a_python_project(tmp_path, files, command):
    assert " ".join(PythonProject(fill(tmp_path, files)).command()) == command


FLASK = {
    "flask/__init__.py": "class Flask:\n  def __init__(self, name): pass\n  def run(self, *a, **k): print(*a)",
    "flask/cli.py": "import os, sys\ndef main(): print(os.environ['FLASK_APP'], *sys.argv[1:])",
}


@pytest.mark.parametrize(
    ("files", "output"),
    [
        (
            {"requirements.txt": "Flask==1.1.2", "app.py": "a = Flask(__name__)"},
            "app:a run --host 0.0.0.0 --port 8000\n",
        ),
        (
            {
                "app/db.py": "print('tables')",
                "app/app.py": "from flask import Flask\nimport db\napp = Flask(__name__)\n"
                "if __name__ == '__main__':\n  print('main')\n  app.run(port=5000, debug=True)",
            },
            "tables\nmain\n0.0.0.0 8000\n",
        ),
    ],
)
def test_flask_programs_that_its_command_cannot_start(tmp_path, files, output):
    command = PythonProject(fill(tmp_path, files | FLASK)).command()
    assert subprocess.check_output([sys.executable, *command[1:]], cwd=tmp_path, text=True) == output


@pytest.mark.parametrize(
    ("files", "requirements"),
    [
        ({"setup.py": "NEEDS = ['a>1', 'b']\r\nsetuptools.setup(version=read(), install_requires=NEEDS)"}, "a>1\nb"),
        ({"setup.py": "setup()", "setup.cfg": "[options]\ninstall_requires =\n  a>1  # why\n  b\n"}, "a>1\nb"),
        (
            {"Pipfile": "packages = {a = '*', b = {version = '>1', os_name = '== \"nt\"'}}"},
            'a\nb>1 ; (os_name == "nt")',
        ),
        ({"Pipfile": "packages.a = '*'", "Pipfile.lock": '{"default": {"a": {"version": "==2"}}}'}, "a==2"),
        ({"requirements/prod.txt": "-r base.txt", "requirements/base.txt": "a"}, "-r base.txt\na"),
        (
            {
                "pyproject.toml": "project.dynamic = ['dependencies']\n"
                "tool.setuptools.dynamic.dependencies.file = ['r.in']",
                "r.in": "a",
            },
            "a",
        ),
    ],
)
def test_the_requirements_of_other_layouts(tmp_path, files, requirements):
    assert PythonProject.is_at(fill(tmp_path, files))
    assert "\n".join(PythonProject(tmp_path).requirement_files().values()).strip() == requirements


def test_a_uv_lock_pins_versions_forks_and_commits(tmp_path):
    lock = f"""package = [
        {{name = "me", version = "1", source = {{editable = "."}}}},
        {{name = "a", version = "2", {PYPI}}},
        {{name = "b", version = "1", {PYPI}, resolution-markers = ["python_full_version < '3.12'"]}},
        {{name = "b", version = "2", {PYPI}, resolution-markers = ["python_full_version >= '3.12'"]}},
        {{name = "c", version = "0", source = {{git = "https://example.com/c?tag=v1#abc"}}}},
    ]"""
    fill(tmp_path, {"pyproject.toml": "project = {name = 'Me', dependencies = ['a[x]']}", "uv.lock": lock})
    files = PythonProject(tmp_path).requirement_files()
    assert files["requirements"] == "a[x]"
    assert files["constraints"].splitlines() == [
        "a==2",
        "b==1 ; (python_full_version < '3.12')",
        "b==2 ; (python_full_version >= '3.12')",
        "c @ git+https://example.com/c@abc",
    ]
    fill(tmp_path, {"uv.lock": lock.replace("pypi.org", "example.com", 1)})
    with pytest.raises(DevError, match="several package indexes"):
        PythonProject(tmp_path).requirement_files()


def test_poetrys_dependencies_with_and_without_a_lock(tmp_path):
    table = "python = '^3.9'\na = {version = '^1.2', extras = ['x']}\nb = {version = '*', optional = true}"
    fill(tmp_path, {"pyproject.toml": f"[tool.poetry.dependencies]\n{table}"})
    assert PythonProject(tmp_path).requirement_files()["requirements"] == "a[x]>=1.2,<2"
    fill(tmp_path, {"poetry.lock": "package = [{name = 'a', version = '1.5'}]"})
    assert PythonProject(tmp_path).requirement_files() == {"requirements": "a[x]", "constraints": "a==1.5"}


@pytest.mark.parametrize(
    ("constraint", "specifier"),
    [
        ("^0.2.3", ">=0.2.3,<0.3"),
        ("^0.0", ">=0.0,<0.1"),
        ("~1", ">=1,<2"),
        ("~1.2.3", ">=1.2.3,<1.3"),
        ("1.2.*", "==1.2.*"),
        (">= 1.2, < 1.5", ">=1.2,<1.5"),
        ("*", ""),
    ],
)
def test_poetrys_constraints(constraint, specifier):
    assert poetry_specifier(constraint) == specifier


def test_included_requirements_count_for_the_cache(tmp_path):
    fill(tmp_path, {"requirements.txt": "-r req/base.txt", "req/base.txt": "-c ../requirements.txt\nflask"})
    assert list(PythonProject(tmp_path).requirement_files()) == ["requirements.txt", "req/base.txt"]
    assert PythonProject(tmp_path).local_requirements() == []
    assert PythonProject(fill(tmp_path, {"req/base.txt": "-e ./lib[x]"})).local_requirements() == ["lib"]


def test_manifests_are_told_from_other_tools_files(tmp_path):
    others = {"compose.yaml": "services: {}", "skaffold.yaml": "apiVersion: skaffold/v4\nkind: Config"}
    overlays = {f"k8s/{name}/kustomization.yaml": "" for name in ("base", "overlays/dev", "overlays/prod")}
    fill(tmp_path, others | overlays | {"pod.yaml": POD, "charts/a/Chart.yaml": "", "charts/a/templates/p.yaml": POD})
    found = [str(path.relative_to(tmp_path)) for path in find_manifests([tmp_path])]
    assert found == ["pod.yaml", "k8s/overlays/dev", "charts/a"]


def test_an_object_that_is_defined_twice_is_reported(tmp_path):
    fill(tmp_path, {"deploy/prod/pod.yaml": POD, "deploy/staging/pod.yaml": POD})
    (warning,) = asyncio.run(read_project(DevOptions(tmp_path, "root"), "default")).warnings
    assert warning.startswith("pod/p is defined more than once")


def test_only_edits_of_source_files_are_changes(tmp_path):
    fill(tmp_path, {"a.py": "", "gone.py": "", ".dockerignore": "logs\n!logs/keep"})
    ignore = DockerIgnore.load(tmp_path)
    before = take_snapshot(tmp_path, ignore)
    noise = dict.fromkeys(["env/pyvenv.cfg", "env/x.py", ".a.py.swp", ".git/index", "__pycache__/a.pyc", "logs/1"], "")
    fill(tmp_path, noise | {"a.py": "1", "logs/keep": ""})
    (tmp_path / "gone.py").unlink()
    changed = changed_files(before, take_snapshot(tmp_path, ignore))
    assert {path.relative_to(tmp_path) for path in changed} == set(map(Path, ["a.py", "gone.py", "logs/keep"]))


@pytest.mark.parametrize(
    "flags", [[], ["--allow-context", "prod"], ["--allow-context", "x", "--registry", "localhost:1"]]
)
def test_another_clusters_context_is_refused_before_anything_starts(tmp_path, flags):
    create_project(tmp_path / "shop")
    write(tmp_path / "config", single_user("https://127.0.0.1:1", "me", b"ca", b"", b"", name="prod"))
    words = ["dev", "--once", str(tmp_path / "shop"), "--data-dir", str(tmp_path / "data"), *flags]
    result = CliRunner().invoke(cli, words, env={"KUBECONFIG": str(tmp_path / "config")})
    assert result.exit_code == 1
    assert "the context 'prod' at https://127.0.0.1:1 is not this machine's Sextant cluster" in result.stderr
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_manifests_on_one_line_are_found(tmp_path, encoding):
    files = {
        "a.json": '{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a"}}',
        "b.json": '{"metadata": {"name": "}\\"]"}, "kind": "Pod", "apiVersion": "v1"}\n',
        "broken.json": '{"apiVersion":"v1","kind":"Pod",',
        "flow.yaml": "---\n{apiVersion: v1, kind: Pod, metadata: {name: c}}",
        "nested.json": '{"kind": "fixture", "objects": [{"apiVersion": "v1"}], "note": "apiVersion: v1"}',
        "skaffold.json": '{"apiVersion":"skaffold/v4","kind":"Config"}',
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text, encoding)
    assert [path.name for path in find_manifests([tmp_path])] == ["a.json", "b.json", "broken.json", "flow.yaml"]


async def test_the_python_base_image_is_cached_by_the_trusted_authorities(tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    cache = MagicMock()
    await _host_python(cache)
    await _host_python(cache)
    Authority(tmp_path)
    await _host_python(cache)
    first, same, other = cache.image.call_args_list
    assert first == same != other


def test_only_the_top_level_makes_a_file_a_kubeconfig_or_another_tools(tmp_path):
    kubeconfig = "apiVersion: v1\nkind: Config\ncurrent-context: a"
    holder = "data:\n  file: |\n    {}\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}"
    manifests = {
        "comment.yaml": "# check kubectl config current-context first\n" + POD,
        "holds-kubeconfig.yaml": holder.format(kubeconfig.replace("\n", "\n    ")),
        "holds-other.yaml": holder.format("apiVersion: backstage.io/v1alpha1"),
    }
    fill(tmp_path, manifests | {"admin.yaml": kubeconfig, "admin.json": '{"apiVersion": "v1", "kind": "Config"}'})
    assert [path.name for path in find_manifests([tmp_path])] == list(manifests)

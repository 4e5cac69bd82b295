"""Every way in which a project can name a path outside its folder is refused, until the path is allowed."""

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._tools.cli.main import cli
from sextant._tools.project.sources.project import BuildKind, Source
from sextant._tools.project.sync.planning import plan_files
from tests.support.cli_runner import CliRunner
from tests.support.git_servers import git

pytestmark = pytest.mark.slow

CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: marker}\n"
PRIVATE = {
    "marker": "A=marker\n",
    "list.txt": "marker\n",
    "map.yaml": CONFIG_MAP,
    "base/kustomization.yaml": "resources: [map.yaml]",
    "base/map.yaml": CONFIG_MAP,
    "service/Dockerfile": "FROM scratch\n",
    "library/pyproject.toml": "",
}
PYTHON = {"app.py": "", "requirements.txt": ""}
CHART = {"chart/Chart.yaml": "apiVersion: v2\nname: a\nversion: 1.0.0\n", "chart/templates/map.yaml": CONFIG_MAP}
GO = {"go.mod": "module m\n", "main.go": "package main\n"}


def fill(root, files):
    """Write files; a ``Path`` as the content makes a symbolic link. ``PRIVATE`` stands for the folder outside."""
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        text = str(content).replace("PRIVATE", str(root.parent / "private"))
        (root / name).symlink_to(text) if isinstance(content, Path) else (root / name).write_text(text)
    return root


def compose(service):
    return {"compose.yaml": f"services: {{web: {service}}}"}


def requiring(line):
    return PYTHON | {"requirements.txt": line}


@pytest.fixture
def dev(tmp_path):
    """Run ``dev`` until it has read the project. It then stops, as the kubeconfig names another cluster."""
    fill(tmp_path / "private", PRIVATE)
    write(tmp_path / "config", single_user("https://127.0.0.1:1", "me", b"ca", b"", b"", name="prod"))

    def run(*flags):
        words = ["dev", "--once", str(tmp_path / "shop"), "--data-dir", str(tmp_path / "data"), *map(str, flags)]
        return CliRunner().invoke(cli, words, env={"KUBECONFIG": str(tmp_path / "config")}).stderr

    return run


CASES = {
    "recipe files": ({"image.yaml": "files: [{from: ../private, to: /}]"}, ""),
    "recipe absolute": ({"image.yaml": "files: [{from: PRIVATE/marker, to: /a}]"}, "marker"),
    "recipe link": ({"image.yaml": "files: [{from: a/marker, to: /a}]", "a": Path("../private")}, "marker"),
    "recipe base": ({"image.yaml": "base: ../private/marker"}, "marker"),
    "recipe layout": ({"image.yaml": "base: ./base", "base/blobs/a": Path("PRIVATE/marker")}, "marker"),
    "recipe program": ({"image.yaml": "host: {programs: [PRIVATE/marker]}"}, "marker"),
    "recipe project": ({"pyproject.toml": "tool.sextant.image.project = '../private/library[a]'"}, "library"),
    "recipe module": ({"pyproject.toml": "tool.sextant.image = {}", "a.py": Path("PRIVATE/marker")}, "marker"),
    "Dockerfile": ({"Dockerfile": Path("PRIVATE/service/Dockerfile")}, "service/Dockerfile"),
    "dockerignore": ({"Dockerfile": "", ".dockerignore": Path("PRIVATE/marker")}, "marker"),
    "service folder": ({"web": Path("../private/service")}, "service"),
    "compose context": (compose("{build: ../private/service}"), "service"),
    "compose dockerfile": (compose("{build: {dockerfile: ../private/service/Dockerfile}}"), "service/Dockerfile"),
    "compose env_file": (compose("{image: a, env_file: ../private/marker}"), "marker"),
    "compose .env": (compose("{image: a}") | {".env": Path("PRIVATE/marker")}, "marker"),
    "requirements link": (requiring(Path("PRIVATE/list.txt")), "list.txt"),
    "include": (requiring("-r ../private/list.txt"), "list.txt"),
    "path": (requiring("../private/library[a] ; os_name == 'posix'"), "library"),
    "editable": (requiring("--editable=../private/library"), "library"),
    "file URL": (requiring("a@file://PRIVATE/library#egg=a"), "library"),
    "find-links": (requiring("-f../private"), ""),
    "link in a dependency": (requiring("lib/") | {"lib/a.py": Path("PRIVATE/marker")}, "marker"),
    "dynamic": (
        {
            "app.py": "",
            "pyproject.toml": "project.dynamic = ['dependencies']\n"
            "tool.setuptools.dynamic.dependencies.file = ['../private/list.txt']",
        },
        "list.txt",
    ),
    "Pipfile": ({"app.py": "", "Pipfile": "packages.a.path = '../private/library'"}, "library"),
    "manifest": ({"k8s/map.yaml": Path("PRIVATE/map.yaml")}, "map.yaml"),
    "kustomization": (
        {"k8s/kustomization.yaml": "Resources: [a]", "k8s/a/Kustomization": "bases: [../../../private/base]"},
        "base",
    ),
    "chart": (CHART | {"chart/files/a": Path("PRIVATE/marker")}, "marker"),
}


@pytest.mark.parametrize("case", CASES)
def test_dev_refuses_an_outside_path_and_gives_the_flag_that_allows_it(tmp_path, dev, case):
    files, outside = CASES[case]
    fill(tmp_path / "shop", files)
    refusal, *rest = dev().splitlines()
    assert refusal.endswith(f"add --allow-path {tmp_path / 'private' / outside}")
    has_manifests = case in ("manifest", "kustomization", "chart")
    assert [line.startswith("the manifests are from ") for line in rest] == [True] * has_manifests
    assert "outside the project" in dev("--allow-path", tmp_path / "priv")
    if case not in ("kustomization", "chart") or (shutil.which("helm") and shutil.which("kubectl")):
        assert "the context 'prod'" in dev("--allow-path", tmp_path / "private" / outside)


def test_links_that_are_copied_as_links_and_named_manifests_need_no_flag(tmp_path, dev):
    links = {"venv/bin/python": Path("PRIVATE/marker"), "Procfile": Path("lib/Procfile"), "lib/Procfile": "web: a"}
    fill(tmp_path / "shop", requiring("-e ./lib\na>=1\nb @ https://example.com/b.zip") | links)
    assert "the context 'prod'" in dev("-f", tmp_path / "private/map.yaml")


def test_a_file_below_a_folder_that_has_become_a_link_is_not_synced(tmp_path):
    fill(tmp_path / "private", PRIVATE)
    shop = fill(tmp_path / "shop", {"static": Path("../private"), "app.py": ""})
    artifact = SimpleNamespace(
        source=Source("shop", shop, BuildKind.PYTHON), destinations=lambda name: [f"/app/{name}"]
    )
    assert list(plan_files(artifact, [shop / "app.py"])) == ["/app/app.py"]
    assert plan_files(artifact, [shop / "static/marker"]) is None


@pytest.mark.parametrize(
    ("files", "outside"),
    [
        (PYTHON | {".tekton": Path("../private")}, "pipeline.yaml"),
        (PYTHON | {"settings.py": Path("PRIVATE/marker")}, "marker"),
        (requiring("-r ../private/list.txt"), "list.txt"),
        (GO | {"go.mod": "module m\n// a comment\nreplace a => ../private/library\n"}, "library"),
    ],
)
def test_pipeline_init_neither_reads_nor_writes_outside_the_repository(tmp_path, files, outside):
    private = fill(tmp_path / "private", PRIVATE)
    git(shop := fill(tmp_path / "shop", files), "init", "--initial-branch=main")
    words = ["pipeline", "init", str(shop), "--no-install", "--url", "https://git.example/shop"]
    assert str(CliRunner().invoke(cli, words).exception).endswith(f"add --allow-path {private / outside}")
    assert not (private / "pipeline.yaml").exists()
    assert CliRunner().invoke(cli, [*words, "--allow-path", str(private)]).exit_code == 0


@pytest.mark.parametrize(
    ("kubeconfig", "flags", "namespace"),
    [
        ("current-context: c\ncontexts: [{name: c, context: {namespace: team}}]", [], "team"),
        ("current-context: c\ncontexts: [{name: c, context: {namespace: team}}]", ["-n", "own"], "own"),
        ("contexts: [{name: c, context: {namespace: team}}]", ["--context", "c"], "team"),
        ("", [], "default"),
        ("[not a kubeconfig]", [], "default"),
    ],
)
def test_pipeline_init_writes_the_namespace_of_the_context_without_a_cluster(tmp_path, kubeconfig, flags, namespace):
    (tmp_path / "config").write_text(kubeconfig)
    git(shop := fill(tmp_path / "shop", PYTHON), "init", "--initial-branch=main")
    words = ["pipeline", "init", str(shop), "--no-install", "--url", "https://git.example/shop", *flags]
    assert CliRunner().invoke(cli, [*words, "--kubeconfig", str(tmp_path / "config")]).exit_code == 0
    assert f"namespace: {namespace}\n" in "".join(file.read_text() for file in (shop / ".tekton").glob("*.yaml"))

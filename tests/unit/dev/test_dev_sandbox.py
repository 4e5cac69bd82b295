"""The build code of dependencies sees the project and installed software. It probes only the test's marker files."""

import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from sextant.client.kubeconfig import single_user, write

pytestmark = [pytest.mark.ci, pytest.mark.root]

BUILD_SYSTEM = 'build-system = {requires = [], build-backend = "backend", backend-path = ["."]}\n'
BACKEND = """
import json, os, pathlib, zipfile

def build_wheel(directory, *_, **__):
    top = pathlib.Path({top!r})
    seen = [name for name in {markers!r} if (top / name).exists()] + [name for name in ("KUBECONFIG", "TOKEN") if name in os.environ]
    pathlib.Path("beside-the-sources").touch()
    for name in ("shop/written", "home/written"):
        try:
            (top / name).touch()
        except OSError:
            pass
    {extra}
    with zipfile.ZipFile(f"{{directory}}/dep-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("seen.json", json.dumps(seen))
        wheel.writestr("dep-1.dist-info/METADATA", "Metadata-Version: 2.1\\nName: dep\\nVersion: 1\\n")
        wheel.writestr("dep-1.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr("dep-1.dist-info/RECORD", "")
    return "dep-1-py3-none-any.whl"
"""  # noqa: E501
MARKERS = ("home/marker", "data/pki/marker", "config", "allowed/marker", "shop/marker")
INSTALL = """
import asyncio, sys
from pathlib import Path
from sextant._project.trust.approval import Trust
from sextant._project.sources.boundary import Boundary
from sextant.dev.delivery.dependencies import install_dependencies
from sextant._project.trust.sandbox import BuildSandbox
top = Path(sys.argv[1])
trust = Trust(approves_all="yes" in sys.argv)
sandbox = BuildSandbox(Boundary.of(top / "shop", [top / "allowed"]), top / "data", print, trust=trust)
asyncio.run(install_dependencies(top / "shop", top / "site", [], None, sandbox=sandbox))
"""
ORDINARY_USER = ["unshare", "--map-user=1000", "--map-group=1000"]
WITHOUT_NAMESPACES = [
    *("unshare", "--map-root-user", "sh", "-c"),
    'echo 0 > /proc/sys/user/max_pid_namespaces && exec "$@"',  # the limit of this new user namespace alone
    "-",
]


@pytest.fixture
def top(tmp_path, monkeypatch):
    for name in (*MARKERS, "shop/app.py", "shop/dep/pyproject.toml", "site/marker"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(BUILD_SYSTEM if name.endswith(".toml") else "")
    (tmp_path / "shop/requirements.txt").write_text("./dep")
    write(tmp_path / "config", single_user("https://127.0.0.1:1", "me", b"", b"", b"", name="prod"))
    write_backend(tmp_path)
    variables = {"HOME": tmp_path / "home", "KUBECONFIG": tmp_path / "config", "TOKEN": "marker", "PIP_NO_INDEX": 1}
    for name, value in variables.items():
        monkeypatch.setenv(name, str(value))
    return tmp_path


def write_backend(top, extra=""):
    (top / "shop/dep/backend.py").write_text(BACKEND.format(top=str(top), markers=MARKERS, extra=extra))


def install(top, prefix=(), *flags, python=sys.executable):
    return subprocess.run([*prefix, python, "-c", INSTALL, top, *flags], capture_output=True, text=True, check=False)


def written(top):
    return [name for name in ("shop/written", "home/written", "shop/dep/beside-the-sources") if (top / name).exists()]


@pytest.mark.parametrize("prefix", [[], ORDINARY_USER], ids=["root", "ordinary user"])
def test_build_code_sees_only_the_project_and_what_is_allowed(top, prefix):
    done = install(top, prefix)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert json.loads((top / "site/seen.json").read_text()) == ["allowed/marker", "shop/marker"]
    assert written(top) == []


def test_an_environment_may_reach_its_python_through_a_link_in_the_hidden_home(top):
    """`uv python install` puts such a link into ~/.local/bin."""
    link, environment = top / "home/.local/bin/python3", top / "environment"
    link.parent.mkdir(parents=True)
    link.symlink_to(Path(sys.executable).resolve())
    (environment / "bin").mkdir(parents=True)
    (environment / "bin/python").symlink_to(link)
    (environment / "lib").symlink_to(Path(sys.prefix, "lib"))
    (environment / "pyvenv.cfg").write_text(f"home = {link.parent}\n")
    done = install(top, python=environment / "bin/python")
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert json.loads((top / "site/seen.json").read_text()) == ["allowed/marker", "shop/marker"]


def test_a_link_that_build_code_leaves_in_its_output_is_not_followed(top):
    write_backend(top, '(top / "site/link").symlink_to(top / "home")')
    assert "has left a link to" in install(top).stderr


@pytest.mark.slow
def test_without_a_sandbox_build_code_needs_an_approval(top):
    assert "build code cannot be confined" in install(top, WITHOUT_NAMESPACES).stderr
    assert written(top) == []
    assert "warning: the packages' build code runs unconfined" in install(top, WITHOUT_NAMESPACES, "yes").stdout
    assert json.loads((top / "site/seen.json").read_text()) == list(MARKERS)


@pytest.mark.slow
@pytest.mark.parametrize("recipe", ["", "project: dep"], ids=["requirements", "recipe"])
@pytest.mark.long(but_every=2)
def test_dev_builds_in_the_sandbox(top, recipe):
    """The build succeeds, and ``dev`` then fails to push the image."""
    if recipe:
        (top / "shop/image.yaml").write_text(recipe)
    flags = ["--data-dir", top / "data", "--allow-context", "prod", "--registry", "localhost:1"]
    done = subprocess.run(
        [sys.executable, "-m", "sextant", "dev", "--once", top / "shop", *flags],
        capture_output=True,
        text=True,
        check=False,
    )
    assert written(top) == []
    seen = []
    for blob in top.glob("data/build-cache/v1/content/blobs/sha256/*"):
        if blob.stat().st_size < 5_000_000 and tarfile.is_tarfile(blob):
            with tarfile.open(blob) as layer:
                seen += [json.load(layer.extractfile(name)) for name in layer.getnames() if name.endswith("seen.json")]
    assert seen == [["shop/marker"]], done.stderr

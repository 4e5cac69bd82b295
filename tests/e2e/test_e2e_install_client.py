"""``sextant-client`` as users install it: into a clean environment, without a compiler."""

import asyncio
import contextlib
import os
import shutil
import subprocess
import sys
import zipfile

import pytest

import sextant
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, ResourceType
from sextant._tools import refuse_mixed_versions
from sextant._tools.dev.scaffold import client_wheel
from sextant._tools.dev.scaffold.distribution import add_client_wheel
from tests.support.apiservers import bare_cluster, eventually
from tests.support.peers import needs_peer
from tests.support.wheels import PIP_PYTHON, ROOT, build_environment, copy_build_inputs

pytestmark = [pytest.mark.ci, pytest.mark.timeout(600), needs_peer("git")]

MOST_BYTES = 50_000_000
IMPORT_ALL = """
import importlib, importlib.metadata
for file in importlib.metadata.files("sextant-client"):
    if file.suffix == ".py" and "windows" not in file.parts:
        print(importlib.import_module(".".join(file.with_suffix("").parts).removesuffix(".__init__")).__name__)
"""
ASSEMBLE = """
from pathlib import Path
from sextant._tools.dev.scaffold.distribution import add_client_wheel
print(add_client_wheel(Path()).wheel)
"""
OPERATOR = """
from sextant.client.controller import CustomResource, DeniedError, Operator, crd

app = Operator("buoys")

@crd(group="example.com", plural="buoys")
class Buoy(CustomResource[dict[str, str], None]): ...

@app.validator(Buoy)
def visible(buoy, request):
    if buoy["spec"]["colour"] == "grey":
        raise DeniedError("nobody sees grey")

@app.reconciler(Buoy)
async def moor(buoy, ctx):
    await ctx.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": buoy.name}, "data": buoy.spec})

app.main()
"""
BUOYS = ResourceType("example.com", "v1", "buoys", "Buoy")
NOTES = ResourceType("notes.example.com", "v1", "notes", "Note", namespaced=False)


def run(*words, **options):
    environment = build_environment() | options.pop("env", {})
    return subprocess.run(words, capture_output=True, text=True, check=False, env=environment, **options)


def output(*words, **options):
    done = run(*words, **options)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


def new_environment(folder):
    output(sys.executable, "-m", "venv", "--without-pip", folder)
    return folder / "bin/python"


def pip(python, *words):
    return PIP_PYTHON, "-m", "pip", "--python", python, "-q", *words


def site_packages(python):
    return next(python.parents[1].glob("lib/*/site-packages"))


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    folder = tmp_path_factory.mktemp("checkout")
    copy_build_inputs(folder)
    shutil.copytree(ROOT / "packages", folder / "packages")
    git = ("git", "-C", folder, "-c", "user.name=test", "-c", "user.email=test@example.com")
    for words in (["init", "-q"], ["add", "src", "packages", "LICENSE", "NOTICE"], ["commit", "-qm", "test"]):
        output(*git, *words)
    return folder


@pytest.fixture(scope="module")
def python(checkout, tmp_path_factory):
    """An interpreter that has only the small distribution, from its Git URL."""
    python = new_environment(tmp_path_factory.mktemp("environment"))
    url = f"sextant-client @ git+{checkout.as_uri()}#subdirectory=packages/client"
    output(*pip(python, "install", "--only-binary", ":all:", url), env={"CC": "false"})
    return python


def test_it_is_small_and_pure_and_has_no_command(python):
    files = [file for file in site_packages(python).rglob("*") if file.is_file()]
    assert sum(file.stat().st_size for file in files) < MOST_BYTES
    assert list(site_packages(python).glob("sextant/**/*.so")) == []
    assert list(site_packages(python).glob("sextant*/entry_points.txt")) == []
    assert not python.with_name("sextant").exists()


def test_each_of_its_modules_can_be_imported(python):
    imported = output(python, "-I", "-W", "error", "-c", IMPORT_ALL).split()
    assert {"sextant.client.types", "sextant.client.controller", "sextant.extension"} <= set(imported)


@contextlib.asynccontextmanager
async def program(python, file, cluster, **variables):
    environment = build_environment() | variables
    process = await asyncio.create_subprocess_exec(
        python, "-I", file, "--kubeconfig", cluster.kubeconfig, env=environment
    )
    try:
        yield
    finally:
        process.terminate()
        await process.wait()
    assert process.returncode == 0


async def test_an_operator_with_a_webhook_runs_on_it(python, tmp_path):
    (tmp_path / "app.py").write_text(OPERATOR)
    async with bare_cluster(listen=True) as cluster, program(python, tmp_path / "app.py", cluster):
        client = cluster.client()
        await eventually(client.create, BUOYS, {"metadata": {"name": "north"}, "spec": {"colour": "red"}}, "default")
        assert (await eventually(client.get, CONFIGMAPS, "north", "default"))["data"] == {"colour": "red"}
        with pytest.raises(StatusError, match="nobody sees grey"):
            await client.patch(BUOYS, "north", {"spec": {"colour": "grey"}}, "default")


async def test_an_extension_api_server_runs_on_it(python, tmp_path):
    server = ROOT / "examples/03-extension-apiserver/notes_server.py"
    for number in range(200):  # a list of this size is compressed
        (tmp_path / f"{number}.txt").write_text("x" * 900)
    async with bare_cluster(listen=True) as cluster, program(python, server, cluster, NOTES=str(tmp_path)):
        client = cluster.client()
        await eventually(client.create, NOTES, {"metadata": {"name": "a"}, "text": "buy milk"})
        assert (tmp_path / "a.txt").read_text() == "buy milk\n"
        assert len((await client.list(NOTES))["items"]) == 201
        reply = await client.transport.request("GET", NOTES.path(), headers=[("accept-encoding", "gzip")])
        assert (reply.status, reply.headers.get("content-encoding")) == (200, "gzip")
        await eventually(client.call, "GET", "/openapi/v3/apis/notes.example.com/v1")


def test_a_project_gets_the_same_files_under_a_version_that_no_index_has(python, tmp_path):
    dependency = add_client_wheel(tmp_path)
    written = (tmp_path / dependency.wheel).read_bytes()
    with zipfile.ZipFile(tmp_path / dependency.wheel) as wheel:
        files = {name: wheel.read(name) for name in wheel.namelist() if name.startswith("sextant/")}
    assert files == client_wheel.contents(site_packages(python) / "sextant")
    assert dependency.requirement.startswith(f"sextant-client=={sextant.__version__}+")
    assert (add_client_wheel(tmp_path), (tmp_path / dependency.wheel).read_bytes()) == (dependency, written)

    other = new_environment(tmp_path / "environment")
    output(
        *pip(
            other,
            "install",
            "--no-deps",
            "--no-compile",
            "--no-index",
            "-f",
            tmp_path / "wheels",
            dependency.requirement,
        )
    )
    assert (site_packages(other) / "sextant/extension.py").exists()


@pytest.mark.parametrize(
    ("installed", "is_refused"),
    [
        ("sextant_cloud-{now}", False),
        ("sextant_cloud-{now} sextant_client-{now}+h1", False),
        ("sextant_cloud-{now} sextant_client-0.1", False),
        ("sextant_cloud-99 sextant_client-{now}", True),
    ],
)
def test_only_modules_of_two_versions_are_refused(installed, is_refused, tmp_path):
    for name in installed.format(now=sextant.__version__).split():
        (tmp_path / f"{name}.dist-info").mkdir()
    refusal = pytest.raises(ImportError, match="has overwritten modules of sextant_cloud-99")
    with refusal if is_refused else contextlib.nullcontext():
        refuse_mixed_versions(str(tmp_path))


@pytest.mark.long
def test_both_distributions_share_an_environment(checkout, tmp_path):
    variables = {"SEXTANT_NATIVE": "0", "SEXTANT_WEB_LIBRARIES": "0"}
    output(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path, cwd=checkout, env=variables)
    whole = next(tmp_path.glob("sextant_cloud-*.whl"))
    python = new_environment(tmp_path / "environment")
    install = pip(python, "install", "--no-compile")
    output(*install, whole)
    (site_packages(python) / "sextant/_shared/wire/http/h1.cpython-0.so").touch()  # as in a compiled installation
    wheel = output(python, "-c", ASSEMBLE, cwd=tmp_path).strip()
    assert wheel == add_client_wheel(tmp_path / "from-the-checkout").wheel
    output(*install, tmp_path / wheel)
    command = os.fspath(python.with_name("sextant"))
    assert "default" in output(command, "test", "--", command, "get", "namespace", "default")

    files = client_wheel.contents(ROOT / "src/sextant") | {"sextant/__init__.py": b'__version__ = "0.1"'}
    output(*install, client_wheel.write_wheel(tmp_path, "0.1", files, {}))
    for words in ([command, "--version"], [python, "-c", "import sextant.testing.rules"]):
        assert "install the same version of both" in run(*words).stderr
    output(*install, "--force-reinstall", "--no-deps", whole)
    assert sextant.__version__ in output(command, "--version")

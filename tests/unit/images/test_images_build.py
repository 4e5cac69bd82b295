"""Builds from recipes, and their bills of materials."""

import contextlib
import json
import os
import sys
import tarfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.images.building.python import pip_command
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError, InvalidArgumentError, UnavailableError
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.sbom.packages import find_packages
from tests.support.certificates import Authority
from tests.support.registries import sextant

LOCKS = {
    "requirements.txt": "\ufeff# c\r\n-r x.txt\r\nMy_Pkg[a]==1.0+x ; os_name=='posix' \\\r\n  --hash=sha256:00\r\nopen>=2\r\nhttps://example.com/x.whl",
    "uv.lock": '[[package]]\nname = "uv-one"\nversion = "2"',
    "go.mod": (
        "module m\nrequire (\n\texample.com/a v1.0.0 // indirect\n)\nrequire example.com/b v1.0.0\nreplace "
        "example.com/b => example.com/c v1.1.0"
    ),
    "web/package-lock.json": '{"packages": {"": {"version": "0"}, "node_modules/@s/n": {"version": "3"}}}',
    "lib/apk/db/installed": "P:musl\nV:1.2-r0\nL:MIT\n",
}


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def opened(archive):
    """Return the process of an image, and the members of its top layer."""
    image = load_image(Path(archive), ContentStore(Path("opened")))
    manifest = image.manifest(host_platform())
    with tarfile.open(image.content.path(manifest.layers[-1].digest)) as layer:
        return json.loads(image.content.read(manifest.config.digest))["config"], {one.name: one for one in layer}


@pytest.mark.slow
async def test_files_on_a_base_give_the_same_digest_every_time(served):
    recipe = {
        "base": str(await served.push()),
        "files": [{"from": "www", "to": "/srv", "exclude": ["*.key"]}],
        "command": ["run"],
        "ports": [80],
        "user": 0,
    }
    write({"image.yaml": json.dumps(recipe), "www/ü.html": "hi", "www/.git/config": "", "www/a/b.key": ""})
    Path("www/link").symlink_to("../image.yaml")
    first = await sextant("image", "build", "-t", f"{served.address}/web", "-o", "web.tar")
    os.utime("www/ü.html", (1, 1))
    Path("www/ü.html").chmod(0o600)
    assert await sextant("image", "build", "-t", f"{served.address}/web", "--push") == first
    process, members = opened("web.tar")
    assert (process["Cmd"], process["ExposedPorts"], process["User"]) == (["run"], {"80/tcp": {}}, "0")
    assert list(members) == ["srv", "srv/a", "srv/link", "srv/ü.html"]
    assert members["srv/link"].issym()
    write({"image.yaml": "run: make"})
    with pytest.raises(InvalidArgumentError, match="unknown field `run`"):
        await sextant("image", "build", "-t", "x", "-o", "x.tar")


@pytest.mark.ci
async def test_a_python_project(served, monkeypatch):
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_NO_BUILD_ISOLATION", "0")  # pip reads this one backwards
    project = f"""
        build-system = {{requires = [], build-backend = "hatchling.build"}}
        project = {{name = "greet", version = "1.2", license = "MIT", scripts = {{greet = "greet:main"}}}}
        tool.sextant.image = {{base = "{await served.push()}", env = {{PYTHON_VERSION = "3.13.1"}}}}
    """
    write({"p/pyproject.toml": project, "p/greet/__init__.py": "def main(): ..."})
    name = await sextant("image", "build", "p", "-t", f"{served.address}/greet", "--push", "-o", "greet.tar")
    process, members = opened("greet.tar")
    assert (process["Entrypoint"], process["User"]) == (["greet"], "65534")
    assert members["opt/python/bin/greet"].mode == 0o755
    (found,) = json.loads(await sextant("image", "sbom", name))["components"]
    assert (found["purl"], found["licenses"]) == ("pkg:pypi/greet@1.2", [{"expression": "MIT"}])


async def test_a_bill_has_what_containers_see(tmp_path):
    status = (
        "Package: a\nStatus: install ok installed\nVersion: 1:2+b\n\nPackage: b\nStatus: deinstall ok config-files\n"
    )
    lower = {
        "var/lib/dpkg/status": status,
        "etc/os-release": "ID=ubuntu",
        "s/x.dist-info/METADATA": "Name: x",
        "t/y.dist-info/METADATA": "Name: y",
    }
    upper = {"s/.wh.x.dist-info": "", "t/.wh..wh..opq": "", "t/z.dist-info/METADATA": "Name: z\nVersion: 1"}
    layers = [write_layer({path: FileEntry(text.encode()) for path, text in one.items()}) for one in (lower, upper)]
    write_archive(tmp_path / "a.tar", layers, name="a", config={})
    _, *packages = json.loads(await sextant("image", "sbom", "--format=SPDX", tmp_path / "a.tar"))["packages"]
    assert [one["externalRefs"][0]["referenceLocator"] for one in packages] == [
        "pkg:deb/ubuntu/a@1:2%2Bb",
        "pkg:pypi/z@1",
    ]


async def test_a_bill_of_a_source_tree(tmp_path):
    write({tmp_path / name: text for name, text in LOCKS.items()})
    assert [one["purl"] for one in json.loads(await sextant("image", "sbom", tmp_path))["components"]] == [
        *("pkg:apk/alpine/musl@1.2-r0", "pkg:golang/example.com/a@v1.0.0", "pkg:golang/example.com/c@v1.1.0"),
        *("pkg:npm/%40s/n@3", "pkg:pypi/my-pkg@1.0%2Bx", "pkg:pypi/open", "pkg:pypi/uv-one@2"),
    ]


@pytest.mark.slow
@given(st.sampled_from(sorted(LOCKS)), st.integers(0, 120), st.binary(max_size=4))
def test_damaged_lists_are_read_or_refused(name, at, new):
    data = LOCKS[name].encode()
    with contextlib.suppress(ImageError):
        assert all(one.purl.isascii() for one in find_packages({name: data[:at] + new + data[at + 2 :]}))


@pytest.mark.ci
async def test_a_project_on_a_host_base_has_todays_sources_a_script_that_starts_and_authorities(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_NO_BUILD_ISOLATION", "0")
    (installed := tmp_path / "installed").mkdir()
    company, public = Authority(tmp_path), Authority(installed)
    (installed / "server.pem").unlink()
    monkeypatch.setenv("SSL_CERT_FILE", company.ca_file)
    monkeypatch.setenv("SSL_CERT_DIR", str(installed))
    project = """
        build-system = {requires = [], build-backend = "setuptools.build_meta"}
        project = {name = "pkg", version = "1", scripts = {pkg = "pkg:main"}}
        tool.sextant.image = {base = "../base.tar"}
    """
    write({"p/pyproject.toml": project, "p/pkg/__init__.py": "", "p/pkg/gone.py": ""})
    write({"image.yaml": "host: {python: []}", "p/build/lib/pkg/stale.py": ""})
    await sextant("image", "build", "-t", "base", "-o", "base.tar")
    process, members = opened("base.tar")
    assert "SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt" in process["Env"]
    assert members["etc/ssl/certs/ca-certificates.crt"].size == len(company.cert + public.cert)
    await sextant("image", "build", "p", "-t", "pkg", "-o", "pkg.tar")
    assert [name for name in opened("pkg.tar")[1] if name.endswith(".py")] == [
        "opt/python/pkg/__init__.py",
        "opt/python/pkg/gone.py",
    ]
    assert sorted(path.name for path in Path("p").rglob("*.py")) == ["__init__.py", "gone.py", "stale.py"]
    image = load_image(Path("pkg.tar"), ContentStore(Path("opened")))
    with tarfile.open(image.content.path(image.manifest(host_platform()).layers[-1].digest)) as layer:
        assert layer.extractfile("opt/python/bin/pkg").readline() == b"#!/usr/local/bin/python3\n"


def test_an_environment_without_pip_borrows_one_or_names_the_remedy(tmp_path, monkeypatch):
    monkeypatch.setattr("importlib.util.find_spec", lambda _name: None)
    monkeypatch.setattr("sysconfig.get_path", lambda _name: str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UnavailableError, match="uv pip install --python"):
        pip_command()
    (tmp_path / "pip3").touch(0o755)
    assert pip_command()[:3] == [str(tmp_path / "pip3"), "--python", sys.executable]
    write({tmp_path / "ensurepip/_bundled/pip-25.0-py3-none-any.whl": ""})
    assert pip_command()[2].endswith(".whl/pip")


def test_a_bill_has_the_nested_packages_of_an_old_npm_lock():
    inner = {"b": {"version": "2", "dependencies": {"a": {"version": "3"}}}}
    lock = {"lockfileVersion": 1, "dependencies": {"a": {"version": "1", "dependencies": inner}}}
    found = find_packages({"package-lock.json": json.dumps(lock).encode()})
    assert [one.purl for one in found] == ["pkg:npm/a@1", "pkg:npm/a@3", "pkg:npm/b@2"]

"""Images of the machine's own programs, with stand-ins for how other distributions lay those out."""

import os
import sys
import sysconfig
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.elf import is_static_program, loader_of
from sextant._shared.images.building import host, python
from sextant._shared.images.building.recipe import FromHost
from sextant._shared.wire import trust
from sextant._systems.mesh.inject import image as proxy_image
from tests.support.elf import program_with

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="they are made on Linux")


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Put a shell script first on the PATH."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    def script(name, text):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)

    return script


@pytest.fixture
def loader(install):
    """The machine's loader, which ``ldd`` lists with an arrow, as on Arch."""
    name = loader_of(Path("/bin/sh"))
    install("ldd", rf"printf '\t{name} => {Path(name).resolve()} (0x7f)\n'")
    return name


@pytest.mark.parametrize(("bits", "order"), [(64, "<"), (64, ">"), (32, "<")])
def test_the_header_names_the_loader(tmp_path, bits, order):
    (program := tmp_path / "program").write_bytes(program_with(b"/opt/start", bits, order))
    assert (loader_of(program), is_static_program(program)) == ("/opt/start", False)
    program.write_bytes(program_with(b"", bits, order) + b"/lib/ld-linux.so")
    assert is_static_program(program)


def test_an_images_ldd_finds_the_loader(loader):
    tree, _ = host.host_layer(FromHost(("sh", "ldd"), None))
    assert f" {loader} ".encode() in tree["/usr/bin/ldd"].content
    assert loader in tree


def test_the_proxy_has_the_loader_where_its_header_says_and_the_distributions_roots(loader, tmp_path, monkeypatch):
    (bundle := tmp_path / "ca-bundle.crt").touch()
    monkeypatch.setattr(trust, "SYSTEM_BUNDLES", (str(bundle),))
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setenv("SEXTANT_ENVOY", "/bin/sh")
    files = proxy_image._proxy_files()
    assert files[loader] == Path(loader).resolve()
    assert files[proxy_image.SYSTEM_ROOTS] == bundle


def test_git_names_its_helpers_and_is_told_the_roots(install, tmp_path, monkeypatch):
    install("git", f"echo {tmp_path}/helpers")
    install("helpers/git-remote-https", "")
    monkeypatch.setattr(host, "ca_bundle", lambda: tmp_path / "git")
    tree, env = host.host_layer(FromHost(("git", "git-remote-https"), None))
    assert tree["/usr/bin/git-remote-https"].content == tmp_path / "helpers/git-remote-https"
    assert env["GIT_SSL_CAINFO"] in tree


def test_pip_is_found_where_a_distribution_keeps_its_wheel(tmp_path, monkeypatch):
    (wheel := tmp_path / "pip-26.0-py3-none-any.whl").touch()
    monkeypatch.setattr(python.importlib.util, "find_spec", lambda _: None)
    monkeypatch.setattr(sysconfig, "get_path", lambda _: str(tmp_path))
    monkeypatch.setattr(sysconfig, "get_config_var", {"WHEEL_PKG_DIR": str(tmp_path)}.get)
    assert f"{wheel}/pip" in python.pip_command()

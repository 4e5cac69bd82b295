"""``scripts/install/install_environment.py``, by which the Makefile installs with uv, pip's settings and the lock."""

import os
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from scripts.install import install_environment
from scripts.install.install_environment import LOCK, ROOT, install, pip_settings, uv_variables
from tests.support.peers import find_peer, needs_peer

PIP_CONF = """
[global]
index-url = https://global.test/simple
cert = /company.pem
extra-index-url =
    https://me:a%20b@one.test/simple
    https://two.test/simple
timeout = 5
[install]
index-url = https://install.test/simple
find-links = /absent https://links.test /
[download]
index-url = https://download.test/simple
"""


@pytest.mark.slow
def test_uv_gets_the_indexes_and_certificates_that_pip_would_use(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("PIP_")]:
        monkeypatch.delenv(name)
    (tmp_path / "pip.conf").write_text(PIP_CONF)
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.setenv("PIP_TIMEOUT", "9")
    monkeypatch.setenv("PIP_QUIET", "1")
    variables = uv_variables(pip_settings(Path(sys.executable)), {"SSL_CERT_FILE": "/other.pem"})
    assert variables["UV_INDEX_URL"] == "https://install.test/simple"
    assert variables["UV_EXTRA_INDEX_URL"] == "https://me:a%20b@one.test/simple https://two.test/simple"
    assert variables["UV_FIND_LINKS"] == "https://links.test,/"
    assert (variables["SSL_CERT_FILE"], variables["UV_HTTP_TIMEOUT"]) == ("/company.pem", "9")


@pytest.mark.slow
def test_the_environments_own_pip_conf_counts(tmp_path, monkeypatch):
    for name in ("PIP_INDEX_URL", "PIP_CONFIG_FILE"):
        monkeypatch.delenv(name, raising=False)
    venv.create(tmp_path, symlinks=True)
    (tmp_path / "pip.conf").write_text(PIP_CONF)
    assert pip_settings(tmp_path / "bin/python")["index-url"] == "https://install.test/simple"


@pytest.mark.slow
def test_an_environment_of_an_older_python_gets_this_one_and_keeps_its_libraries(tmp_path):
    library = tmp_path / "lib/python3.11/site-packages/orjson"
    library.mkdir(parents=True)
    (tmp_path / "bin").mkdir()
    for name in ("python", "python3", "python3.11", "pip"):
        (tmp_path / "bin" / name).symlink_to("/bin/false")
    install_environment.create_environment(tmp_path)
    assert (tmp_path / "bin" / (tmp_path / "bin/python").readlink()).readlink() == Path(sys.executable).resolve()
    assert not (tmp_path / "bin/pip").exists()
    assert library.exists()


def test_uv_mixes_indexes_only_where_pip_does():
    assert "UV_INDEX_STRATEGY" not in uv_variables({}, {"UV_INDEX": "private"})
    assert uv_variables({"extra-index-url": "private"}, {})["UV_INDEX_STRATEGY"] == "unsafe-best-match"


def test_the_users_own_variables_for_uv_win():
    assert uv_variables({"index-url": "pip"}, {"UV_INDEX_URL": "uv"})["UV_INDEX_URL"] == "uv"


@pytest.mark.parametrize(
    ("settings", "uv", "cause"),
    [({}, "true", None), ({}, "false", "uv has failed"), ({"no-index": "1"}, "true", "pip's setting no-index")],
)
def test_pip_installs_only_where_uv_cannot(monkeypatch, capsys, settings, uv, cause):
    by_pip = []
    monkeypatch.delenv("SEXTANT_INSTALLER", raising=False)
    monkeypatch.setattr(install_environment, "pip_settings", lambda _python: settings)
    monkeypatch.setattr(install_environment, "find_uv", lambda _python: uv)
    monkeypatch.setattr(install_environment, "run_pip", lambda _python, *words: by_pip.extend(words))
    install(Path(sys.executable), ["a"])
    assert by_pip == (["a"] if cause else [])
    assert (cause or "") in capsys.readouterr().err


@pytest.mark.ci
@needs_peer("uv")
@pytest.mark.parametrize(
    ("platform", "macos", "extra"),
    [
        ("x86_64-manylinux_2_31", "", "dev"),
        ("aarch64-manylinux_2_31", "", "dev"),
        ("aarch64-apple-darwin", "15.0", "dev"),
        ("aarch64-apple-darwin", "13.0", "examples"),
        ("x86_64-apple-darwin", "13.0", "examples"),
        ("windows", "", "dev"),
    ],
)
def test_the_lock_resolves_to_wheels(platform, macos, extra):
    python = (ROOT / ".python-version").read_text().strip()
    target = [f"--python-platform={platform}", f"--python-version={python}", f"--python={sys.executable}"]
    wanted = ["pyproject.toml", f"--extra={extra}", f"--constraints={LOCK}", "--only-binary=:all:"]
    command = [find_peer("uv"), "pip", "compile", "--no-annotate", "--no-header", *target, *wanted]
    variables = uv_variables(pip_settings(Path(sys.executable)), os.environ) | {"MACOSX_DEPLOYMENT_TARGET": macos}
    done = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "google-re2==" in done.stdout
    assert ("pytest==" in done.stdout) == (extra == "dev")

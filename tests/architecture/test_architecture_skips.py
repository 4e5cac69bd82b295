"""``--strict-skips`` fails every kind of unlisted skip, also under xdist, and nothing else. Skips are summed up."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.doctor import fixes
from tests.support import skip_summary
from tests.support.peers import needs_peer

TESTS = """
import pytest

@pytest.mark.skip(reason="the WebAssembly module a is not installed")
def test_listed(): ...

@pytest.mark.xfail
def test_known_fault(): assert False

@pytest.mark.skipif(True, reason="kubectl is not installed")
def test_by_mark(): ...

def test_by_call(): pytest.skip("this checkout has no commit a68e1eb")

def test_listed_for_another_file(): pytest.skip("this kernel has no VXLAN")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "code", "summary"),
    [([], 0, "5 skipped, 1 xfailed in"), (["--strict-skips", "-n1"], 1, "2 failed, 1 skipped, 1 xfailed, 2 errors in")],
)
def test_unlisted_skips_fail_only_when_asked(tmp_path, flags, code, summary):
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / "test_functions.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('no_such_package')\n")
    command = [sys.executable, "-m", "pytest", "-q", "-p", "xdist.plugin", "-p", "tests.support.skips", *flags]
    env = {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert done.stdout.splitlines()[-1].startswith(summary), done.stdout


def test_skips_are_counted_by_cause_under_their_remedy():
    reasons = ["needs Linux", *["kubectl is not installed"] * 3, "not installed: runc, nft", "helm is not installed"]
    assert skip_summary.summary(reasons) == [
        "To run these, run `make peers`",
        "     3  kubectl is not installed",
        "     1  helm is not installed",
        "These do not apply to this machine",
        "     1  needs Linux",
        "To run these, run `sudo scripts/install/install_system_packages.sh`",
        "     1  not installed: runc, nft",
    ]


@pytest.mark.parametrize(("limit", "remedy"), [("0", "doctor --fix"), ("15000", "docker run --privileged")])
def test_the_doctor_is_advised_only_where_it_has_a_fix(tmp_path, monkeypatch, limit, remedy):
    monkeypatch.setattr(fixes, "ROOT", tmp_path)
    (tmp_path / "proc/sys/user").mkdir(parents=True)
    (tmp_path / "proc/sys/user/max_user_namespaces").write_text(limit)
    assert remedy in skip_summary.heading_for("user namespaces are switched off")


@pytest.mark.root
@needs_peer("setpriv")
def test_root_without_privileges_skips_what_needs_them(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = root\n")
    (tmp_path / "test_a.py").write_text("import pytest\n@pytest.mark.root\ndef test_mounts(): assert False\n")
    as_in_a_container = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-all"]
    plugins = ["-p", "tests.support.skips", "-p", "tests.support.skip_summary"]
    command = [*as_in_a_container, sys.executable, "-m", "pytest", "-q", *plugins]
    env = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.check_output(command, cwd=tmp_path, env=env, text=True)
    assert "`docker run --privileged`\n     1  root may not make namespaces and mounts here\n" in output

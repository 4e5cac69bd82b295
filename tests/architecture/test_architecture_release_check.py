"""`make release-check` resumes where it stopped, and calls nothing passed that has not."""

import os
import subprocess
import sys

import pytest

from tests.support import release_check, release_exemptions
from tests.support.release_check import INTERRUPTED, ROOT, main
from tests.support.resuming import Results
from tests.vm import profiles

TESTS = """
import pathlib, pytest
MENDED = pathlib.Path("mended").exists()

@pytest.fixture
def leaking():
    yield
    assert MENDED

@pytest.fixture(scope="module")
def shared():
    return []

def test_good(): pass
def test_first(shared): shared.append(1)
def test_bad(shared): assert shared and MENDED, "the reason"
def test_bad_teardown(leaking): pass
@pytest.mark.skipif(not MENDED, reason="absent")
def test_skipped(): pass
"""
INTERRUPTED_TEST = """
import os, pathlib, signal, time, pytest

@pytest.fixture(scope="module")
def cluster():
    yield
    time.sleep(12)
    pathlib.Path("down").touch()

def test_it(cluster):
    os.killpg(0, signal.SIGINT)
    time.sleep(60)
"""


@pytest.fixture
def record(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(release_check, "clean_commit", lambda: "abc1234")
    return release_check.record_folder()


def started(capsys):
    return [line.split()[1] for line in capsys.readouterr().out.splitlines() if line.startswith("== ")]


def test_only_the_steps_that_have_not_passed_run_again(record, capsys):
    scripts = {"one": "echo broken; false; true", "two": "true"}
    assert main([], scripts) == 1
    assert started(capsys) == ["one", "two"]
    assert "broken" in (record / "one/log.txt").read_text()
    assert main([], scripts | {"one": "true"}) == 0
    assert started(capsys) == ["one"]
    assert main(["--again=two"], scripts) == 0
    assert started(capsys) == ["two"]


def test_the_summary_names_the_steps_that_were_not_selected(record, capsys):
    scripts = {"one": "true", "two": "true"}
    assert main(["two"], scripts) == 0
    assert "one           not run\ntwo           passed at abc1234" in capsys.readouterr().out
    assert main(["--status"], scripts) == 1
    assert started(capsys) == []


def test_a_stopped_step_cleans_up_and_has_not_passed(record, capsys):
    stopped = """
    trap 'echo cleaned; exit 0' INT
    until [ -s "$RECORD/log.txt" ]; do sleep 0.01; done
    kill -TERM $PPID
    while :; do sleep 0.01; done
    """
    assert main([], {"one": stopped, "two": "true"}) == INTERRUPTED
    assert "cleaned\none           unfinished at abc1234" in capsys.readouterr().out
    assert not (record / "two").exists()


def test_repeating_a_file_reopens_only_the_steps_that_ran_it(record, capsys):
    scripts = {"one": "true", "two": "true"}
    main([], scripts)
    capsys.readouterr()
    results = Results(record / "two")
    results.add_pass("tests/a.py::test_a")
    results.add_pass("tests/b.py::test_b")
    assert main(["--again=tests/a.py"], scripts) == 0
    assert started(capsys) == ["two"]
    assert results.passed() == {"tests/b.py::test_b"}


@pytest.mark.parametrize("argument", ["none", "--again=none", "--again=tests/none.py"])
def test_a_mistyped_name_is_refused(record, argument):
    with pytest.raises(SystemExit, match="2"):
        main([argument], {"one": "true"})
    assert not record.exists()


@pytest.mark.parametrize("name", ["PYTEST_ADDOPTS", "SEXTANT_FAULTS", "SEXTANT_COMPOSE_SEEDS", "SEXTANT_VERIFY"])
def test_a_variable_cannot_narrow_a_step(record, monkeypatch, name):
    monkeypatch.setenv(name, "1")
    assert main([], {"one": f"! printenv {name}"}) == 0


def test_what_ci_has_passed_or_no_change_touches_does_not_run(record, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    changed = ["src/sextant/_systems/kubernetes/node/volumes/nfs.py"]
    monkeypatch.setattr(release_exemptions, "changed_since", lambda _commit: changed)
    scripts = dict.fromkeys(("quick", "long", "vm-nfs", "vm-ufw"), "true")
    assert main([], scripts) == 0
    assert started(capsys) == ["quick", "long", "vm-nfs"]
    (tmp_path / "sextant/ci-passed").mkdir(parents=True)
    (tmp_path / "sextant/ci-passed/abc1234ff").touch()
    assert main(["--again=quick", "--again=long"], scripts) == 0
    assert started(capsys) == ["long"]
    changed.append("src/sextant/_systems/kubernetes/node/net/network.py")
    assert main([], scripts) == 0
    assert started(capsys) == ["vm-ufw"]


def test_the_subjects_of_steps_exist():
    assert {*release_exemptions.SUBJECTS, *release_exemptions.OF_CI} <= release_check.steps().keys()
    paths = [path for step in release_exemptions.SUBJECTS for path in release_exemptions.paths_of(step)]
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_every_virtual_machine_has_a_step():
    defined = {one.name for one in vars(profiles).values() if isinstance(one, profiles.Profile)}
    assert {name.removeprefix("vm-") for name in release_check.steps() if name.startswith("vm-")} == defined


def test_a_step_says_from_which_commit_its_wheel_is(record, monkeypatch):
    scripts = {"wheels": 'cd "$RECORD"; mkdir dist; touch dist/a-cp314-b.whl', "user": "use_wheel WHEEL cp314"}
    assert main(["user"], scripts) == 1
    assert main(["wheels"], scripts) == 0
    monkeypatch.setattr(release_check, "clean_commit", lambda: "def5678")
    assert main(["user"], scripts) == 0
    assert "a-cp314-b.whl is from the step wheels, passed at abc1234" in (record / "user/log.txt").read_text()


def test_each_result_names_what_has_changed_since_the_oldest_code_that_it_tested(record, monkeypatch, capsys):
    changes = {
        "abc1234": ["src/sextant/_systems/etcd/disk/frame.py", "src/sextant/_systems/etcd/log.py", "docs/a.md"],
        "def5678": [],
    }
    monkeypatch.setattr(release_check, "changed_since", changes.get)
    wheels = 'cd "$RECORD"; mkdir dist; touch dist/a-cp314-b.whl'
    main([], {"wheels": wheels, "resumed": "false", "repeated": "false"})
    Results(record / "resumed").add_pass("tests/a.py::test_a")
    monkeypatch.setattr(release_check, "clean_commit", lambda: "def5678")
    main([], {"wheels": wheels, "resumed": "true", "user": "use_wheel WHEEL cp314", "repeated": "true"})
    said = [line.partition("; changed since: ")[2] for line in capsys.readouterr().out.splitlines()[-5:-1]]
    assert said == [*["docs sextant._systems.etcd"] * 3, "nothing"]


def test_a_result_of_a_commit_that_is_gone_is_not_called_current(record, capsys):
    main([], {"one": "true"})
    assert "changed since: unknown" in capsys.readouterr().out


def resume(folder, workers):
    plugins = ["-p", "xdist.plugin", "-p", "tests.support.resuming"]
    command = [sys.executable, "-m", "pytest", "-q", *plugins, "-n", workers, "--resume=record"]
    env = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False, process_group=0)


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["0", "1"])
def test_pytest_resumes_with_the_tests_that_have_not_passed(tmp_path, workers):
    (tmp_path / "test_it.py").write_text(TESTS)
    results = Results(tmp_path / "record")
    assert resume(tmp_path, workers).returncode == 1
    assert results.passed() == {"test_it.py::test_good", "test_it.py::test_first"}
    assert "the reason" in results.report_of("test_it.py::test_bad").read_text()
    (tmp_path / "mended").touch()
    assert "4 passed" in resume(tmp_path, workers).stdout, "all but test_good"
    assert list(results.failures.iterdir()) == []
    assert resume(tmp_path, workers).returncode == 0, "nothing is left"


@pytest.mark.long
def test_an_interrupted_worker_has_time_to_take_its_cluster_down(tmp_path):
    (tmp_path / "test_it.py").write_text(INTERRUPTED_TEST)
    assert resume(tmp_path, "1").returncode == pytest.ExitCode.INTERRUPTED
    assert (tmp_path / "down").exists()
    assert Results(tmp_path / "record").passed() == set()
